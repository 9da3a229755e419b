package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
)

// heldBack is how many items a listing collects before it prints them. A list of the default -limit is thus aligned
// throughout, and printed whole or not at all.
const heldBack = 1000

// A listing prints a list of any length in bounded memory, as a table or as one JSON array.
type listing[T any] struct {
	t     *tool
	cells func(T) string

	count, printed int // items

	rows    []string // not printed yet
	columns columns
	json    bytes.Buffer // likewise
}

func (l *listing[T]) add(items []T) error {
	for _, item := range items {
		if err := l.collect(item); err != nil {
			return err
		}
		l.count++
	}
	if l.count-l.printed > heldBack {
		return l.flush()
	}
	return nil
}

func (l *listing[T]) collect(item T) error {
	if !l.t.json {
		l.rows = append(l.rows, l.cells(item))
		return nil
	}
	before := ","
	if l.count == 0 {
		before = "["
	}
	text, err := json.MarshalIndent(item, "  ", "  ")
	fmt.Fprintf(&l.json, "%s\n  %s", before, text)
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

// end prints the rest of a list that is complete.
func (l *listing[T]) end() error {
	switch {
	case l.t.json && l.count == 0:
		l.json.WriteString("[]\n")
	case l.t.json:
		l.json.WriteString("\n]\n")
	}
	return l.flush()
}

// abandon returns the error for a list that cannot be completed. A JSON array stays open, so that no parser takes a part
// for the whole.
func (l *listing[T]) abandon(cause error) error {
	if l.printed == 0 {
		return cause
	}
	return fmt.Errorf("the list is incomplete after %d entries: %w", l.printed, cause)
}
