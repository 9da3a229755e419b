//go:build unix

package poolertest

import (
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// nobody runs the servers in place of root, as whom they refuse to start.
const nobody = 65534

// program looks in PATH, and then where Debian installs it.
func program(t *testing.T, name, debian string) string {
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	if paths, _ := filepath.Glob(filepath.Join(debian, name)); len(paths) > 0 {
		return paths[0]
	}
	missing := t.Skipf
	if os.Getenv("QUORUMLOCK_TEST_SERVERS") == "1" {
		missing = t.Fatalf
	}
	missing("%s is missing: apt-get install postgresql pgbouncer", name)
	return ""
}

func unprivileged(dir, path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir = dir
	if os.Getuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}
	return cmd
}

// serve runs a server until the test ends, and returns a pool of connections to it once it answers.
func serve(t *testing.T, cmd *exec.Cmd, stop syscall.Signal, address string) *sql.DB {
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Signal(stop)
		_ = cmd.Wait()
	})
	db := connect(t, address)
	testenv.Eventually(t, cmd.Path+" answers", func() bool { return db.Ping() == nil })
	return db
}

func connect(t *testing.T, address string) *sql.DB {
	db, err := sql.Open("pgx/v5", "postgres://test@"+address+"/postgres?sslmode=disable&default_query_exec_mode=simple_protocol")
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// A pooler is a PgBouncer in transaction mode. It hands out its server connections in turn, so that consecutive
// transactions of a client run in different sessions, as they do by chance under load.
type pooler struct {
	address        string
	pooled, direct *sql.DB
}

func startPooler(t *testing.T) *pooler {
	const bin = "/usr/lib/postgresql/*/bin"
	initdb, postgres, pgbouncer := program(t, "initdb", bin), program(t, "postgres", bin), program(t, "pgbouncer", "/usr/sbin")
	dir, err := os.MkdirTemp("/tmp", "poolertest") // nobody may not enter the parents of t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if os.Getuid() == 0 {
		require.NoError(t, os.Chown(dir, nobody, nobody))
	}
	out, err := unprivileged(dir, initdb, "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "test", "data").CombinedOutput()
	require.NoError(t, err, "%s", out)

	addresses := testenv.FreeAddresses(t, 2)
	_, port, _ := net.SplitHostPort(addresses[0])
	_, poolerPort, _ := net.SplitHostPort(addresses[1])
	require.NoError(t, os.WriteFile(filepath.Join(dir, "pgbouncer.ini"), fmt.Appendf(nil, `[databases]
postgres = host=127.0.0.1 port=%s user=test
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_round_robin = 1
`, port, poolerPort), 0o644))
	p := &pooler{address: addresses[1]}
	p.direct = serve(t, unprivileged(dir, postgres, "-D", "data", "-F", "-h", "127.0.0.1", "-p", port, "-k", ""), syscall.SIGQUIT, addresses[0])
	p.pooled = serve(t, unprivileged(dir, pgbouncer, "pgbouncer.ini"), syscall.SIGKILL, p.address)
	return p
}

// grow has the pooler open n server connections.
func (p *pooler) grow(t *testing.T, n int) {
	for range n {
		tx, err := p.pooled.BeginTx(t.Context(), nil)
		require.NoError(t, err)
		defer func() { require.NoError(t, tx.Rollback()) }()
	}
}

func (p *pooler) count(t *testing.T, from string) (n int) {
	require.NoError(t, p.direct.QueryRowContext(t.Context(), "SELECT count(*) FROM "+from).Scan(&n))
	return n
}
