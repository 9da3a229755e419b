package main

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/ports"
)

// Each client has the lock once, with a token of its own.
func TestRun(t *testing.T) {
	addresses, release, err := ports.Claim("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout := os.Stdout
	os.Stdout = w
	err = run(addresses[0])
	os.Stdout = stdout
	_ = w.Close()
	if err != nil {
		t.Fatal(err)
	}
	said, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(said)), "\n")
	tokens := regexp.MustCompile(`\d{15,16}`).FindAllString(string(said), -1)
	if !slices.IsSorted(tokens) || len(slices.Compact(tokens)) != 3 {
		t.Errorf("tokens %v", tokens)
	}
	slices.Sort(lines)
	for i, line := range lines {
		if len(lines) != 3 || !strings.HasPrefix(line, "worker "+string(rune('1'+i))+" has invoice 4711 to itself") {
			t.Errorf("it said %q", lines)
		}
	}
}
