package main

import (
	"cmp"
	"context"
	"net/url"
	"strings"
	"time"
)

// detailCommand returns a command that fetches the one item that its argument names, and prints it. prompt asks for a
// missing argument.
func detailCommand[T any](t *tool, path, prompt string, format func(T) string) func(context.Context, []string) error {
	t.addDashboardFlags()
	return func(ctx context.Context, args []string) error {
		item, err := readNamed[T](ctx, t, path, prompt, args)
		if err != nil {
			return err
		}
		return t.printResult(item, format(item))
	}
}

// readNamed fetches the item that the only argument names.
func readNamed[T any](ctx context.Context, t *tool, path, prompt string, args []string) (item T, err error) {
	name, err := requiredArg(args, prompt)
	if err := firstError(err, t.dashboardAPI.init); err != nil {
		return item, err
	}
	err = t.dashboardAPI.get(ctx, path, url.Values{"name": {name}}, &item)
	return item, err
}

// details are the labeled lines that describe one item.
type details []string

// add adds a line, unless value is empty.
func (d *details) add(label, value string) {
	if value != "" {
		*d = append(*d, formatCells(label+":", value))
	}
}

func (d *details) String() string { return new(columnWidths).format(*d) }

// joinKnown joins the parts that are not empty.
func joinKnown(separator string, parts ...string) string {
	var known []string
	for _, part := range parts {
		if part != "" {
			known = append(known, part)
		}
	}
	return strings.Join(known, separator)
}

// prefixKnown returns prefix and value, or "" if value is empty.
func prefixKnown(prefix, value string) string {
	if value == "" {
		return ""
	}
	return prefix + value
}

// formatTime returns a time in the form that the flag -planned accepts, or "" for the zero time.
func formatTime(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return at.UTC().Format(time.RFC3339Nano)
}

// formatSecond is formatTime for a time that names no run, so that a fraction of a second is of no use.
func formatSecond(at time.Time) string { return formatTime(at.Truncate(time.Second)) }

// formatMoment returns a time with its distance from now, or "" for the zero time.
func formatMoment(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return formatSecond(at) + " (" + cmp.Or(prefixKnown("in ", formatWait(at)), formatAge(at)+" ago") + ")"
}

// formatWait returns the time until at, or "" if at has passed.
func formatWait(at time.Time) string {
	if wait := time.Until(at).Round(time.Second); wait > 0 {
		return wait.String()
	}
	return ""
}

// formatStep returns the operator's next step as a paragraph of its own, or "" if there is no step.
func formatStep(step, command string) string {
	if step == "" {
		return ""
	}
	return stepAfterLine(step, command) + "\n"
}

// stepAfterLine ends a line, and adds the operator's next step and the tool's command for it, which may be empty.
func stepAfterLine(step, command string) string {
	return "\nNext step: " + joinKnown("\n    quorumlock ", step, command)
}
