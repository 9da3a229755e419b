package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
)

// flushThreshold is the number of items that a listing buffers before it prints them. It equals the default of the
// -limit flag. So by default a list is printed in one piece: its table columns line up throughout, and an error leaves
// no partial output.
const flushThreshold = 1000

// A listing prints a list of any length in bounded memory, as a table or as one JSON array.
type listing[T any] struct {
	t         *tool
	formatRow func(T) string

	count, printed int // items added, and items already printed

	rows    []string // buffered table rows
	columns columnWidths
	json    bytes.Buffer // buffered JSON output
}

func (l *listing[T]) add(items []T) error {
	for _, item := range items {
		if err := l.collect(item); err != nil {
			return err
		}
		l.count++
	}
	if l.count-l.printed > flushThreshold {
		return l.flush()
	}
	return nil
}

func (l *listing[T]) collect(item T) error {
	if !l.t.json {
		l.rows = append(l.rows, l.formatRow(item))
		return nil
	}
	separator := ","
	if l.count == 0 {
		separator = "["
	}
	text, err := json.MarshalIndent(item, "  ", "  ")
	fmt.Fprintf(&l.json, "%s\n  %s", separator, text)
	return err
}

func (l *listing[T]) flush() (err error) {
	if l.t.json {
		_, err = l.json.WriteTo(l.t.out)
	} else {
		_, err = io.WriteString(l.t.out, l.columns.format(l.rows))
	}
	l.rows, l.printed = l.rows[:0], l.count
	return err
}

// finish prints the remainder of a complete list.
func (l *listing[T]) finish() error {
	switch {
	case l.t.json && l.count == 0:
		l.json.WriteString("[]\n")
	case l.t.json:
		l.json.WriteString("\n]\n")
	}
	return l.flush()
}

// abort returns the error for a list that cannot be completed. It leaves a JSON array unterminated, so that no parser
// mistakes partial output for the whole list.
func (l *listing[T]) abort(cause error) error {
	if l.printed == 0 {
		return cause
	}
	return fmt.Errorf("the list is incomplete after %d entries: %w", l.printed, cause)
}
