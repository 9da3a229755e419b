package subprocess

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	roleEnv = "QUORUMLOCK_TEST_SUBPROCESS" // makes the test binary act as a child
	timeout = time.Minute
)

func TestMain(m *testing.M) {
	switch os.Getenv(roleEnv) {
	case "":
		m.Run()
	case "echo":
		_, _ = io.Copy(os.Stdout, os.Stdin)
	case "fail":
		fmt.Fprintln(os.Stdout, "out")
		fmt.Fprintln(os.Stderr, "err")
		syscall.Exit(3) // under -cover, os.Exit can print a warning
	case "flood":
		_, _ = os.Stdout.Write(make([]byte, 1<<20))
	case "parent": // starts a child that ignores its input and shares the parent's output
		runtime.LockOSThread()
		cmd := child("idle")
		cmd.Stdout = os.Stdout
		DieWithParent(cmd)
		if p, err := Start(cmd, Options{}); err == nil {
			_ = p.Wait()
		}
	case "idle":
		fmt.Println("idle")
		<-time.After(2 * timeout)
	}
}

func child(role string) *exec.Cmd { return Self(roleEnv + "=" + role) }

func start(t *testing.T, cmd *exec.Cmd, o Options) *Process {
	t.Helper()
	p, err := Start(cmd, o)
	require.NoError(t, err)
	t.Cleanup(p.KillAndWait)
	return p
}

// startScanning starts cmd and returns a channel with the lines of its standard output.
func startScanning(t *testing.T, cmd *exec.Cmd) (*Process, <-chan string) {
	t.Helper()
	lines := make(chan string, 8)
	return start(t, cmd, Options{ReadStdout: func(r io.Reader) {
		for s := bufio.NewScanner(r); s.Scan(); {
			lines <- s.Text()
		}
	}}), lines
}

func requireLine(t *testing.T, lines <-chan string, want string) {
	t.Helper()
	select {
	case line := <-lines:
		require.Equal(t, want, line)
	case <-time.After(timeout):
		t.Fatalf("no line %q", want)
	}
}

func TestChildExitsAtEndOfInput(t *testing.T) {
	p, lines := startScanning(t, child("echo"))
	fmt.Fprintln(p.Stdin, "hello")
	requireLine(t, lines, "hello")
	require.False(t, p.Exited())
	require.Error(t, p.WaitTimeout(time.Millisecond))

	require.NoError(t, p.Stdin.Close())
	require.NoError(t, p.WaitTimeout(timeout))
	require.True(t, p.Exited())
	require.NoError(t, p.Wait())
	require.Equal(t, p.State().Pid(), p.Pid())
	require.Error(t, p.Signal(os.Kill))
}

func TestExitStatusFollowsOutput(t *testing.T) {
	var events []string
	p := start(t, child("fail"), Options{
		ReadStdout: func(r io.Reader) {
			out, _ := io.ReadAll(r)
			events = append(events, string(out))
		},
		OnExit: func(err error) { events = append(events, fmt.Sprint(err)) },
	})
	require.NoError(t, p.WaitTimeout(timeout))
	require.Equal(t, []string{"out\n", "exit status 3"}, events)
	require.Error(t, p.Wait())
	require.Equal(t, 3, p.State().ExitCode())
}

func TestLogFile(t *testing.T) {
	o := Options{LogFile: filepath.Join(t.TempDir(), "log")}
	p := start(t, child("fail"), o)
	require.NoError(t, p.WaitTimeout(timeout))
	require.Equal(t, "out\nerr\n", string(p.ReadLog()))

	var stdout, stderr bytes.Buffer
	cmd := child("fail")
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	p = start(t, cmd, o)
	require.NoError(t, p.WaitTimeout(timeout))
	require.Equal(t, "out\nerr\nerr\n", string(p.ReadLog()), "the second child appends only its standard error")
	require.Equal(t, "out\n", stdout.String())
	require.Equal(t, "err\n", stderr.String())
}

func TestUnreadOutputDoesNotBlockChild(t *testing.T) {
	p := start(t, child("flood"), Options{ReadStdout: func(io.Reader) {}})
	require.NoError(t, p.WaitTimeout(timeout))
	require.NoError(t, p.Wait())
}

func TestStartFails(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	_, err := Start(exec.Command(missing), Options{})
	require.Error(t, err)
	_, err = Start(child("echo"), Options{LogFile: filepath.Join(missing, "log")})
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestPauseResumeKill(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("reads the process state from /proc")
	}
	p, lines := startScanning(t, child("echo"))
	pause := func() {
		require.NoError(t, p.Pause())
		require.Eventually(t, func() bool {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.Pid()))
			return bytes.Contains(status, []byte("State:\tT"))
		}, timeout, time.Millisecond)
	}
	pause()
	fmt.Fprintln(p.Stdin, "hello")
	require.NoError(t, p.Resume())
	requireLine(t, lines, "hello")

	pause()
	p.Kill()
	require.NoError(t, p.WaitTimeout(timeout))
	require.EqualError(t, p.Wait(), "signal: killed")
}

func TestDieWithParent(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux kills a child when its parent dies")
	}
	p, lines := startScanning(t, child("parent"))
	requireLine(t, lines, "idle")
	p.Kill()
	require.NoError(t, p.WaitTimeout(timeout), "the grandchild still has the output pipe open")
}
