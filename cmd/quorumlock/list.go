package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"
)

const pageSize = "500" // the most items that the dashboard returns per request

// A list describes a command that fetches pages of type P from the dashboard, and prints their items of type T.
type list[P, T any] struct {
	path        string
	searchParam string                // the query parameter for the command's optional argument
	head        string                // the table's header row
	split       func(P) ([]T, string) // returns the items of a page, and the cursor of the next page
	formatRow   func(T) string

	// A list with these has the flag -find.
	findUsage string
	found     func(P) string // returns the search text that the dashboard has applied

	note func(P) string // optional; returns a remark about the whole list, or ""

	// These are optional. They keep an empty result of a search from reading as if the whole list were empty.
	itemName    string // such as "job"
	otherPlaces string // where else to look
}

// command registers the flags, and returns the function that runs the command.
func (l list[P, T]) command(t *tool) func(context.Context, []string) error {
	t.addDashboardFlags()
	limit, find := t.flags.Int("limit", 1000, "show at most this `number`; 0 for all"), new(string)
	if l.found != nil {
		find = t.flags.String("find", "", l.findUsage)
	}
	return func(ctx context.Context, args []string) error {
		match, err := optionalArg(args)
		if *limit < 0 {
			err = fmt.Errorf("%w: -limit is %d: must be positive, or 0 for all", errUsage, *limit)
		}
		if err := firstError(err, t.dashboardAPI.init); err != nil {
			return err
		}
		q := url.Values{l.searchParam: {match}, "limit": {pageSize}}
		if text := strings.TrimSpace(*find); text != "" {
			q.Set("find", text)
		}
		return l.print(ctx, t, q, *limit)
	}
}

// print prints the first limit items that match q, or all if limit is 0.
func (l list[P, T]) print(ctx context.Context, t *tool, q url.Values, limit int) error {
	out, more, note := &listing[T]{t: t, formatRow: l.formatRow, rows: []string{l.head}}, true, ""
	for more && (limit == 0 || out.count < limit) {
		var page P
		if err := t.dashboardAPI.get(ctx, l.path, q, &page); err != nil {
			return out.abort(err)
		}
		if q.Has("find") && l.found(page) == "" {
			return out.abort(fmt.Errorf("-find: %w", errEarlierRelease))
		}
		if l.note != nil {
			note = l.note(page)
		}
		items, next := l.split(page)
		more = next != ""
		if t.dashboardAPI.stale.Load() {
			markStale(items)
			if out.count == 0 {
				out.rows[0] = staleHeadings.Replace(l.head)
			}
		}
		if left := limit - out.count; limit > 0 && len(items) > left {
			items, more = items[:left], true
		}
		if err := out.add(items); err != nil {
			return err
		}
		q.Set("after", next)
	}
	if more {
		note = joinKnown("\n", fmt.Sprintf("There are more than %d: raise -limit, or narrow the search.", limit), note)
	}
	if out.count == 0 && !t.json {
		note = joinKnown("\n", l.noMatchNote(q.Get(l.searchParam), q.Get("find")), note)
	}
	err := out.finish()
	if note != "" && err == nil {
		_, err = fmt.Fprintln(t.errOut, note)
	}
	return err
}

// noMatchNote returns the remark about a search that has found nothing, or "" if there was no search.
func (l list[P, T]) noMatchNote(match, find string) string {
	var terms []string
	if match != "" {
		terms = append(terms, "the "+l.searchParam+" "+shellQuote(match))
	}
	if find != "" {
		terms = append(terms, "-find "+shellQuote(find)+" (case-sensitive)")
	}
	if l.itemName == "" || len(terms) == 0 {
		return ""
	}
	return fmt.Sprintf("No %s matches %s.\n%s", l.itemName, strings.Join(terms, " and "), l.otherPlaces)
}
