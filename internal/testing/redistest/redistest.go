// Package redistest starts real Redis servers for tests.
package redistest

import (
	"bufio"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
)

// A Server is a redis-server that keeps nothing on disk.
type Server struct {
	Address string

	cmd  *exec.Cmd
	kill sync.Once
}

// Start starts a server on a free port of the loopback and kills it when the test ends. It skips the test
// if redis-server is not installed, or fails it if QUORUMLOCK_TEST_SERVERS=1 is set.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	path, err := exec.LookPath("redis-server")
	if err != nil {
		missing := t.Skip
		if os.Getenv("QUORUMLOCK_TEST_SERVERS") == "1" {
			missing = t.Fatal
		}
		missing("there is no redis-server in PATH: apt-get install redis-server")
	}
	said := ""
	for range 5 { // somebody else may take the port first
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := &Server{Address: l.Addr().String()}
		_ = l.Close()
		_, port, _ := net.SplitHostPort(s.Address)
		s.cmd = exec.Command(path, append([]string{"--bind", "127.0.0.1", "--port", port, "--save", "", "--appendonly", "no", "--repl-diskless-sync-delay", "0",
			"--dir", t.TempDir()}, args...)...)
		out, err := s.cmd.StdoutPipe()
		if err == nil {
			err = s.cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Kill)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if said = lines.Text(); strings.Contains(said, "eady to accept connections") {
				go func() { _, _ = io.Copy(io.Discard, out) }()
				return s
			}
		}
		s.Kill()
	}
	t.Fatalf("redis-server does not start: %s", said)
	return nil
}

// Kill ends the server at once, without its last words to anyone.
func (s *Server) Kill() {
	s.kill.Do(func() {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
	})
}
