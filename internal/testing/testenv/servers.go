package testenv

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
)

// Program returns the path of a server program. If it is not installed, the test is skipped, or fails if
// QUORUMLOCK_TEST_SERVERS is set.
func Program(t testing.TB, name string) string {
	t.Helper()
	for _, candidate := range []string{name, "/usr/sbin/" + name} { // Debian keeps servers out of a user's PATH
		if path, err := exec.LookPath(candidate); err == nil {
			return path
		}
	}
	if os.Getenv("QUORUMLOCK_TEST_SERVERS") != "" {
		t.Fatalf("%s is not installed", name)
	}
	t.Skipf("%s is not installed", name)
	return ""
}

// StartServer starts cmd, waits until it accepts connections at address, and kills it when t ends.
func StartServer(t testing.TB, cmd *exec.Cmd, address string) {
	t.Helper()
	server, err := subprocess.Start(cmd, subprocess.Options{LogFile: filepath.Join(t.TempDir(), "log")})
	require.NoError(t, err)
	t.Cleanup(func() {
		server.KillAndWait()
		if t.Failed() {
			t.Logf("%s said:\n%s", cmd.Path, server.ReadLog())
		}
	})
	Eventually(t, cmd.Path+" listens", func() bool {
		if server.Exited() {
			t.Fatalf("%s has exited", cmd.Path)
		}
		conn, err := net.Dial("tcp", address)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
}
