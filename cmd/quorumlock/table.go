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

func (t *tool) encode(v any) error {
	e := json.NewEncoder(t.out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

// wide is how many characters a column may have. After a longer cell, its row goes on in the
// next line, so that one long name does not move all others apart.
const wide = 64

// table prints rows in columns. The cells are separated by tabs.
func (t *tool) table(head string, rows ...string) error {
	head, apart := strings.CutPrefix(head, "\n")
	text := new(columns).format(append([]string{head}, rows...))
	if apart {
		text = "\n" + text
	}
	_, err := io.WriteString(t.out, text)
	return err
}

// columns are the widths of a table's columns. They only grow, so a table can be printed in parts.
type columns []int

// format returns the lines of some rows.
func (cs *columns) format(rows []string) string {
	var b strings.Builder
	widths := *cs
	for _, row := range rows {
		cells := strings.Split(row, "\t")
		for i, c := range cells[:len(cells)-1] { // the last one has nothing to move
			if i == len(widths) {
				widths = append(widths, 0)
			}
			if n := utf8.RuneCountInString(c); n <= wide {
				widths[i] = max(widths[i], n)
			}
		}
	}
	for _, row := range rows {
		end, begin := -2, 0 // of the cell before, and of this one
		for i, c := range strings.Split(row, "\t") {
			if end+2 > begin {
				b.WriteByte('\n')
				end = 0
			}
			fmt.Fprintf(&b, "%*s%s", begin-max(end, 0), "", c)
			end = begin + utf8.RuneCountInString(c)
			if i < len(widths) {
				begin += widths[i] + 2
			}
		}
		b.WriteByte('\n')
	}
	*cs = widths
	return b.String()
}

// row makes a row of a table. What comes from the cluster may hold anything.
func row(cells ...any) string {
	var all []string
	for _, c := range cells {
		all = append(all, cmp.Or(api.Printable(fmt.Sprint(c)), "-"))
	}
	return strings.Join(all, "\t")
}

// quoted returns a name as one can give it to a shell: bash, zsh and ksh know $'...'.
func quoted(name string) string {
	plain, printable := true, true
	for _, r := range name {
		plain = plain && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_@%+:,./-", r))
		printable = printable && unicode.IsPrint(r) && r != '\''
	}
	switch {
	case plain:
		return name
	case printable:
		return "'" + name + "'"
	}
	var b strings.Builder
	for _, r := range name {
		switch {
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

// ago says how long ago something was, by the clock of whoever said it.
func ago(at time.Time) string {
	if at.IsZero() {
		return "unknown"
	}
	return max(time.Since(at), 0).Round(time.Second).String()
}
