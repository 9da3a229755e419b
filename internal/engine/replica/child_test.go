package replica

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// childProcess runs one of the child roles in a process of its own. next
// returns its next line; stop kills it, if it still runs, and waits.
func childProcess(t *testing.T, role string, args ...string) (next func() string, stop func()) {
	t.Helper()
	return childProcessIn(t, nil, role, args...)
}

// childProcessIn is childProcess with what the system is to do for the child.
func childProcessIn(t *testing.T, attr *syscall.SysProcAttr, role string, args ...string) (next func() string, stop func()) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestChildProcess$")
	cmd.Env = append(os.Environ(), "QUORUMLOCK_TEST_CHILD="+role, "QUORUMLOCK_TEST_ARGS="+strings.Join(args, "\n"))
	cmd.SysProcAttr = attr
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if os.Getenv("QUORUMLOCK_TEST_LOG") != "" {
		cmd.Stderr = io.MultiWriter(&stderr, os.Stderr)
	}
	err = cmd.Start()
	if attr != nil && errors.Is(err, fs.ErrPermission) {
		t.Skip("this user may not have namespaces of its own")
	}
	require.NoError(t, err)
	stopped := false
	stop = func() {
		if !stopped {
			stopped = true
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
	}
	t.Cleanup(stop)
	lines := bufio.NewScanner(out)
	next = func() string {
		hung := time.AfterFunc(enough, func() { quit(cmd.Process) })
		defer func() {
			if !hung.Stop() {
				stop() // its output is complete only then
				t.Fatalf("child %q was silent for %v. Its log and its goroutines:\n%s", role, enough, &stderr)
			}
		}()
		for lines.Scan() {
			if line, ok := strings.CutPrefix(lines.Text(), "> "); ok {
				return line
			}
		}
		return "ended"
	}
	require.Equal(t, "started", next(), "the child did not run role %q", role)
	return next, stop
}

// quit ends a process. Where there are signals, it prints its goroutines first.
func quit(p *os.Process) {
	if err := p.Signal(syscall.SIGQUIT); err != nil {
		_ = p.Kill()
	}
}

// childRoles are what TestChildProcess does when it runs as a child.
var childRoles = map[string]func(args []string) error{}

func TestChildProcess(t *testing.T) {
	role := childRoles[os.Getenv("QUORUMLOCK_TEST_CHILD")]
	if role == nil {
		t.Skip("only runs as a child of other tests")
	}
	fmt.Println("> started")
	if err := role(strings.Split(os.Getenv("QUORUMLOCK_TEST_ARGS"), "\n")); err != nil {
		fmt.Println("> error:", err)
	}
	os.Exit(0)
}
