package main

import (
	"io"
	"os"
	"regexp"
	"testing"
)

// It pays under the lock, and says with which token.
func TestRun(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout := os.Stdout
	os.Stdout = w
	err = run()
	os.Stdout = stdout
	_ = w.Close()
	if err != nil {
		t.Fatal(err)
	}
	said, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`^paying invoice 4711 with fencing token \d{15,16}\n$`).Match(said) {
		t.Errorf("it said %q", said)
	}
}
