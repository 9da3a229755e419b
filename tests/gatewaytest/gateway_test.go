package gatewaytest

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	if os.Getenv(roleEnv) != "" { // this program, started by the test
		playRole()
		return
	}
	os.Exit(m.Run())
}

func needsInterpreters(t *testing.T) {
	if err := checkInterpreters(t.Context()); err != nil {
		if os.Getenv("QUORUMLOCK_TEST_FOREIGN") != "" {
			t.Fatal(err)
		}
		t.Skip(err)
	}
}

func TestGateway(t *testing.T) {
	needsInterpreters(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	var out strings.Builder
	if err := run(ctx, &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	const faults = replicas + 1
	for _, name := range []string{"go-1", "go-2", "go-3", "node", "python"} {
		line := regexp.MustCompile(`(?m)^ *(\d+) by ` + name + `$`).FindStringSubmatch(out.String())
		if line == nil {
			t.Fatalf("no entries by %s:\n%s", name, &out)
		}
		if n, _ := strconv.Atoi(line[1]); n < (faults+1)*rounds {
			t.Errorf("%s cannot have worked before and after each fault:\n%s", name, &out)
		}
	}
}

func TestNothingOutlivesAKilledDirector(t *testing.T) {
	needsInterpreters(t)
	// Every process inherits the pipe as its standard error, so it ends with the last of them.
	output, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	director := exec.CommandContext(t.Context(), os.Args[0])
	director.Env = append(os.Environ(), roleEnv+"=director", "TMPDIR="+t.TempDir())
	director.Stdout, director.Stderr = w, w
	err = director.Start()
	_ = w.Close()
	if err != nil {
		t.Fatal(err)
	}
	_ = output.SetReadDeadline(time.Now().Add(2 * testenv.Patience)) // where pipes have none, the test's timeout applies
	var said strings.Builder
	killed := false
	lines := bufio.NewScanner(io.TeeReader(output, &said))
	for lines.Scan() {
		if lines.Text() == "five workers add to the ledger" {
			killed = director.Process.Kill() == nil
		}
	}
	_ = director.Process.Kill()
	_ = director.Wait()
	if !killed || lines.Err() != nil {
		t.Fatalf("the director was killed: %v; waiting for the others: %v\n%s", killed, lines.Err(), &said)
	}
}

func TestUnfitInterpretersAreNamed(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("the interpreters are shell scripts")
	}
	for _, c := range []struct {
		interpreter
		script, want string
	}{
		{python, "", "needs Python 3.10 or later, but python3 is not on PATH"},
		{python, "echo Python 3.9.18", "needs Python 3.10 or later, but python3 is Python 3.9.18"},
		{python, "echo no such version >&2; exit 127", `python3 --version failed with "no such version"`},
		{python, "echo Python 3.10.0", ""},
		{node, "", "needs Node 26.0 or later, but node is not on PATH"},
		{node, "echo v24.11.0", "needs Node 26.0 or later, but node is v24.11.0"},
		{node, "echo hello", `node --version says "hello"`},
		{node, "echo v26.1.0", ""},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if c.script != "" {
			if err := os.WriteFile(filepath.Join(dir, c.program), []byte("#!/bin/sh\n"+c.script+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.check(t.Context()); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s as %q: got %v, want %q", c.program, c.script, err, c.want)
		}
	}
}

func TestAuditFindsFaults(t *testing.T) {
	for fault, entries := range map[string]string{
		"":                      "1 5 node 1\n2 6 node 2\n",
		"a lost update":         "1 5 node 1\n1 6 node 2\n",
		"an older token":        "1 6 node 1\n2 5 node 2\n",
		"an entry twice":        "1 5 node 1\n2 6 node 1\n",
		"a missing final entry": "1 5 node 1\n",
	} {
		ledger := filepath.Join(t.TempDir(), "ledger")
		if err := os.WriteFile(ledger, []byte("0 0 nobody 0\n"+entries), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := audit(ledger, map[string]int{"node": 2}, io.Discard); (err == nil) != (fault == "") {
			t.Errorf("a ledger with the fault %q: %v", fault, err)
		}
	}
}
