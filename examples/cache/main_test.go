package main

import (
	"io"
	"os"
	"regexp"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Without the lock, many callers rebuild the entry. With it, one does.
func TestRun(t *testing.T) {
	testenv.Exclusive(t)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout := os.Stdout
	os.Stdout = w
	err = run()
	os.Stdout = stdout
	w.Close()
	if err != nil {
		t.Fatal(err)
	}
	said, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`without a lock: \d\d+ times; with a lock: 1\n$`).Match(said) {
		t.Errorf("it said %q", said)
	}
}
