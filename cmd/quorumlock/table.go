package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// printResult prints the result of a command: v with -json, and otherwise text.
func (t *tool) printResult(v any, text string) error {
	if !t.json {
		_, err := io.WriteString(t.out, text)
		return err
	}
	e := json.NewEncoder(t.out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// maxColumnWidth is the maximum width of a column, in characters. It has room for "instance " and a host name of 63. A
// longer cell shifts the rest of its own row, so that one long name does not widen the whole table. A row never wraps,
// because scripts read it as one line.
const maxColumnWidth = 72

// columnGap is the least number of spaces between two cells.
const columnGap = 2

// formatTable aligns a header and rows of tab-separated cells in columns.
func formatTable(head string, rows ...string) string {
	return new(columnWidths).format(append([]string{head}, rows...))
}

// columnWidths holds the widths of a table's columns. They only grow, so a table can be printed in parts.
type columnWidths []int

// format widens the columns to fit rows, and returns the aligned text.
func (cs *columnWidths) format(rows []string) string {
	var b strings.Builder
	widths := *cs
	for _, row := range rows {
		cells := strings.Split(row, "\t")
		for i, c := range cells[:len(cells)-1] { // the last cell needs no padding
			if i == len(widths) {
				widths = append(widths, 0)
			}
			if n := utf8.RuneCountInString(c); n <= maxColumnWidth {
				widths[i] = max(widths[i], n)
			}
		}
	}
	for _, row := range rows {
		written, columnStart := 0, 0 // in characters
		for i, c := range strings.Split(row, "\t") {
			padding := 0
			if i > 0 {
				columnStart += widths[i-1] + columnGap
				padding = max(columnStart-written, columnGap)
			}
			b.WriteString(strings.Repeat(" ", padding))
			b.WriteString(c)
			written += padding + utf8.RuneCountInString(c)
		}
		b.WriteByte('\n')
	}
	*cs = widths
	return b.String()
}

// formatCells joins cells into a tab-separated row. It escapes them, since data from the cluster may contain any
// characters.
func formatCells(cells ...any) string {
	all := make([]string, 0, len(cells))
	for _, c := range cells {
		all = append(all, cmp.Or(api.Printable(fmt.Sprint(c)), "-"))
	}
	return strings.Join(all, "\t")
}

// shellQuote quotes a name so that it can be pasted into a shell. Where single quotes are not enough it uses $'...',
// which bash, zsh and ksh support.
func shellQuote(name string) string {
	plain, printable := true, api.Printable(name) == name && !strings.Contains(name, "'")
	for _, r := range name {
		plain = plain && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_@%+:,./-", r))
	}
	switch {
	case plain:
		return name
	case printable:
		return "'" + name + "'"
	}
	var b strings.Builder
	for i, r := range name {
		switch {
		case r == utf8.RuneError && !strings.HasPrefix(name[i:], string(r)): // a byte that is not UTF-8
			fmt.Fprintf(&b, `\x%02x`, name[i])
		case r == '\'' || r == '\\':
			b.WriteString(`\` + string(r))
		case unicode.IsPrint(r):
			b.WriteRune(r)
		default:
			for _, c := range []byte(string(r)) {
				fmt.Fprintf(&b, `\x%02x`, c)
			}
		}
	}
	return "$'" + b.String() + "'"
}

// formatAge returns the time elapsed since at, or zero if at is in the future. The timestamp comes from another
// machine's clock.
func formatAge(at time.Time) string {
	if at.IsZero() {
		return "unknown"
	}
	return max(time.Since(at), 0).Round(time.Second).String()
}
