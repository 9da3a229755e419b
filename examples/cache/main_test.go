package main

import (
	"io"
	"os"
	"regexp"
	"testing"
	"testing/synctest"
)

// Without the lock, many callers rebuild the entry. With it, one does.
func TestRun(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout := os.Stdout
	os.Stdout = w
	synctest.Test(t, func(*testing.T) { err = run() }) // in real time, a late caller would find the entry rebuilt
	os.Stdout = stdout
	_ = w.Close()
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
