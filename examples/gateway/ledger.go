package main

import (
	"bufio"
	"fmt"
	"io"
	"os"

	"github.com/quorumlock/quorumlock/fencing"
)

// add reads the last entry of the ledger and writes the next one. Two at once would lose one.
func add(ledger string, token fencing.Token, name string) error {
	entries, err := read(ledger)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(ledger, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = fmt.Fprintln(file, entries[len(entries)-1].balance+1, token, name)
	return err
}

type entry struct {
	balance int
	token   fencing.Token
	name    string
}

func read(ledger string) (entries []entry, err error) {
	file, err := os.Open(ledger)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var e entry
		if _, err := fmt.Sscan(lines.Text(), &e.balance, (*uint64)(&e.token), &e.name); err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// audit checks that no entry is missing, and that tokens have grown.
func audit(ledger string, out io.Writer) error {
	entries, err := read(ledger)
	if err != nil {
		return err
	}
	byName := map[string]int{}
	for i, e := range entries {
		if e.balance != i || i > 0 && e.token <= entries[i-1].token {
			return fmt.Errorf("entry %d is %+v, after %+v", i, e, entries[max(i-1, 0)])
		}
		byName[e.name]++
	}
	if want := 4*rounds + 1; len(entries) != want {
		return fmt.Errorf("%d entries, not %d: %v", len(entries), want, byName)
	}
	fmt.Fprintf(out, "the ledger has %d entries of four workers, and none is missing\n", len(entries)-1)
	return nil
}
