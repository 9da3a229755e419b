package main

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// look registers the flags of what looks at pages.
func (t *tool) look() {
	if t.flags.Lookup("url") != nil {
		return
	}
	t.pages.register(t.flags)
	t.flags.BoolVar(&t.json, "json", false, "print JSON: see docs/CLI.md")
}

// firstError returns err, or what next returns.
func firstError(err error, next func() error) error {
	if err != nil {
		return err
	}
	return next()
}

const perPage = "500" // what a page shows at most

// list shows what the dashboard has page by page: split takes a page apart, into its items and
// the place where the next one begins.
func list[P, T any](t *tool, path, search, head string, split func(P) ([]T, string), cells func(T) string) func(context.Context, []string) error {
	t.look()
	most := t.flags.Int("limit", 1000, "show at most this `number`; 0 for all")
	return func(ctx context.Context, args []string) error {
		match, err := one(args)
		if *most < 0 {
			err = fmt.Errorf("%w: -limit is %d: must be positive, or 0 for all", errUsage, *most)
		}
		if err := firstError(err, t.pages.open); err != nil {
			return err
		}
		out, more := &listing[T]{t: t, cells: cells, rows: []string{head}}, true
		for q := (url.Values{search: {match}, "limit": {perPage}}); more && (*most == 0 || out.count < *most); {
			var page P
			if err := t.pages.get(ctx, path, q, &page); err != nil {
				return out.abandon(err)
			}
			items, next := split(page)
			more = next != ""
			if left := *most - out.count; *most > 0 && len(items) > left {
				items, more = items[:left], true
			}
			if err := out.add(items); err != nil {
				return err
			}
			q.Set("after", next)
		}
		err = out.end()
		if more && err == nil {
			_, err = fmt.Fprintf(t.err, "There are more than %d: raise -limit, or narrow the search.\n", *most)
		}
		return err
	}
}

func (t *tool) locks() func(context.Context, []string) error {
	return list(t, "locks.json", "prefix", "NAME\tSTATE\tMODE\tHELD BY\tTOKEN\tHELD FOR\tWAITERS",
		func(p api.Locks) ([]api.Lock, string) { return p.Locks, p.Next },
		func(l api.Lock) string {
			h := firstHolder(l)
			return row(quoted(l.Name), state(l), l.Mode, h.Owner, h.Token, held(h), l.WaiterCount)
		})
}

func (t *tool) elections() func(context.Context, []string) error {
	return list(t, "elections.json", "prefix", "NAME\tLEADER\tVALUE\tTOKEN\tLEADER FOR\tCANDIDATES",
		func(p api.Elections) ([]api.Lock, string) { return p.Elections, p.Next },
		func(l api.Lock) string {
			h := firstHolder(l)
			return row(quoted(l.Name), h.Owner, h.Value, h.Token, held(h), l.WaiterCount)
		})
}

func (t *tool) sessions() func(context.Context, []string) error {
	return list(t, "sessions.json", "owner", "OWNER\tSESSION\tPROCESS\tOPEN FOR\tTTL\tHOLDS\tWAITS",
		func(p api.Sessions) ([]api.Session, string) { return p.Sessions, p.Next },
		func(s api.Session) string {
			return row(s.Owner, s.ID, processName(s.Replica, s.Client), ago(s.OpenedAt), s.TTL, s.Holds, s.Waits)
		})
}

func (t *tool) clients() func(context.Context, []string) error {
	return list(t, "clients.json", "owner", "OWNER\tCLIENT\tREPLICA\tCONNECTED FOR\tRENEWED\tSESSIONS\tHOLDS\tWAITS",
		func(p api.Clients) ([]api.Client, string) { return p.Clients, p.Next },
		func(c api.Client) string {
			through := ""
			if c.Replica != 0 {
				through = fmt.Sprint(c.Replica)
			}
			return row(c.Owner, c.Client, through, ago(c.LinkedAt), ago(c.RenewedAt), c.Sessions, c.Holds, c.Waits)
		})
}

// state is what a page of locks says too.
func state(l api.Lock) string {
	switch {
	case !l.DelayedUntil.IsZero():
		return "delayed"
	case len(l.Holders) == 0:
		return "free"
	case l.WaiterCount > 0:
		return "contended"
	}
	return "held"
}

func firstHolder(l api.Lock) (h api.Holder) {
	if len(l.Holders) > 0 {
		h = l.Holders[0]
	}
	if n := len(l.Holders) - 1; n > 0 {
		h.Owner += fmt.Sprintf(" and %d more", n)
	}
	return h
}

func held(h api.Holder) string {
	if h.Token == "" {
		return ""
	}
	return ago(h.AcquiredAt)
}

func (t *tool) lock() func(context.Context, []string) error {
	t.look()
	return func(ctx context.Context, args []string) error {
		name, err := need(args, "which lock?")
		if err := firstError(err, t.pages.open); err != nil {
			return err
		}
		var l api.Lock
		if err := t.pages.get(ctx, "lock.json", url.Values{"name": {name}}, &l); err != nil {
			return err
		}
		if t.json {
			return t.encode(l)
		}
		var rows []string
		for _, h := range l.Holders {
			rows = append(rows, row("holds", h.Owner, h.Session, processName(h.Replica, h.Client), h.Mode, h.Token, ago(h.AcquiredAt)))
		}
		for _, w := range l.Waiters {
			rows = append(rows, row(fmt.Sprintf("waits %d", w.Ahead+1), w.Owner, w.Session, processName(w.Replica, w.Client), w.Mode, "", ago(w.Since)))
		}
		tier := ""
		if l.Tier == "fast" {
			tier = ", in the fast tier"
		}
		fmt.Fprintf(t.out, "%s is %s, %d waiting%s\n", quoted(l.Name), state(l), l.WaiterCount, tier)
		if len(rows) == 0 {
			return nil
		}
		return t.table("\tOWNER\tSESSION\tPROCESS\tMODE\tTOKEN\tAGE", rows...)
	}
}

// processName says which process has a session or a hold.
func processName(number uint64, client bool) string {
	if client {
		return fmt.Sprintf("client %d", number)
	}
	return fmt.Sprintf("replica %d", number)
}

// busiest shows what each replica has counted by itself.
func (t *tool) busiest() func(context.Context, []string) error {
	t.look()
	return func(ctx context.Context, args []string) error {
		if err := firstError(none(args), t.pages.open); err != nil {
			return err
		}
		type name struct {
			api.BusyName
			replica uint64
		}
		all, names := []api.Busiest{}, []name{}
		var silent error
		for _, u := range t.pages.list {
			var b api.Busiest
			if err := t.pages.read(ctx, u, "busiest.json", nil, &b); err != nil {
				silent = inLine(silent, err)
				continue
			}
			all = append(all, b)
			for _, n := range b.Names {
				names = append(names, name{n, b.Replica})
			}
		}
		if silent != nil && len(all) > 0 {
			fmt.Fprintln(t.err, "no answer:", api.Printable(silent.Error()))
		} else if silent != nil {
			return silent
		}
		if t.json {
			return t.encode(all)
		}
		slices.SortStableFunc(names, func(a, b name) int { return cmp.Compare(b.Calls, a.Calls) })
		var rows []string
		for _, n := range names {
			rows = append(rows, row(quoted(n.Name), n.Calls, n.replica))
		}
		if len(rows) == 0 {
			_, err := fmt.Fprintln(t.out, "No requests have been counted yet.")
			return err
		}
		return t.table("NAME\tREQUESTS\tREPLICA", rows...)
	}
}
