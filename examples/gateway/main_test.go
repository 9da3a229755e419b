package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testenv"
)

func TestMain(m *testing.M) {
	if os.Getenv(roleEnv) != "" { // this program, started by the test
		main()
		return
	}
	os.Exit(m.Run())
}

func TestGateway(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("one of the workers is in Python")
	}
	testenv.Exclusive(t)
	var out strings.Builder
	if err := run(t.Context(), &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	if !strings.Contains(out.String(), "the ledger has 400 entries") {
		t.Fatal(&out)
	}
}
