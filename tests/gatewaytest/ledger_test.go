package gatewaytest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/quorumlock/quorumlock/fencing"
)

// An entry is a line of the ledger.
type entry struct {
	balance int
	token   fencing.Token
	name    string // of the worker
	number  int    // among the entries of that worker, from 1
}

// add reads the last entry of the ledger and writes the next one, unless ctx has ended. Two at once would lose one.
//
// A file cannot refuse an old token, so a worker that is paused for a whole lease between its check and its write would
// fail the audit. Package fencing closes that gap for a real store.
func add(ctx context.Context, ledger string, token fencing.Token, name string, number int) error {
	last, err := readLast(ledger)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(ledger, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := ctx.Err(); err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, last.balance+1, token, name, number)
	return err
}

func parse(line string) (e entry, err error) {
	_, err = fmt.Sscan(line, &e.balance, (*uint64)(&e.token), &e.name, &e.number)
	return e, err
}

func readLast(ledger string) (entry, error) {
	text, err := os.ReadFile(ledger)
	if err != nil {
		return entry{}, err
	}
	text = bytes.TrimSuffix(text, []byte("\n"))
	return parse(string(text[bytes.LastIndexByte(text, '\n')+1:]))
}

func read(ledger string) (entries []entry, err error) {
	file, err := os.Open(ledger)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		e, err := parse(lines.Text())
		if err != nil {
			return nil, err
		}
		entries = append(entries, e)
	}
	return entries, lines.Err()
}

// audit checks that the ledger has each entry that the workers reported exactly once, and that tokens have grown.
func audit(ledger string, reported map[string]int, out io.Writer) error {
	entries, err := read(ledger)
	if err != nil {
		return err
	}
	written := map[string]int{}
	for i := 1; i < len(entries); i++ { // the first is the opening balance
		e := entries[i]
		if e.balance != i || e.token <= entries[i-1].token {
			return fmt.Errorf("entry %d is %+v, after %+v", i, e, entries[i-1])
		}
		if written[e.name]++; e.number != written[e.name] {
			return fmt.Errorf("entry %d is %+v, but should be number %d of its worker", i, e, written[e.name])
		}
	}
	if !maps.Equal(written, reported) {
		return fmt.Errorf("the ledger has the entries %v, but the workers reported %v", written, reported)
	}
	fmt.Fprintf(out, "the ledger has %d entries, and none is missing or written twice\n", len(entries)-1)
	for _, name := range slices.Sorted(maps.Keys(written)) {
		fmt.Fprintf(out, "%6d by %s\n", written[name], name)
	}
	return nil
}
