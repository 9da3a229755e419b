package dbtest

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"errors"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/quorumlock/quorumlock/fencing/sqlfence"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A death says when a client's connections go silent.
type death struct {
	request string // text in the last request
	unsent  int    // bytes of that request that are never sent
	proxied bool   // packets are still acknowledged, as by a proxy, so keepalives do not help
}

// dyingConn drops all incoming packets after its last request, as a dead machine does.
type dyingConn struct {
	net.Conn
	death
	died chan<- error
	end  <-chan struct{}
}

func (c *dyingConn) Write(p []byte) (int, error) {
	if !bytes.Contains(p, []byte(c.request)) {
		return c.Conn.Write(p)
	}
	_, err := c.Conn.Write(p[:len(p)-c.unsent])
	if err == nil && !c.proxied {
		err = c.dropPackets()
	}
	c.died <- err
	<-c.end
	_ = c.Conn.(*net.TCPConn).SetLinger(0) // a reset frees the server's locks if the test failed
	return 0, errors.Join(net.ErrClosed, c.Close())
}

func (c *dyingConn) dropPackets() error {
	raw, err := c.Conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	controlErr := raw.Control(func(fd uintptr) {
		// Wait for the acknowledgment, or retransmissions would show the server that the client is alive.
		for range time.Tick(time.Millisecond) {
			if n, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ); n == 0 || err != nil {
				break
			}
		}
		drop := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET}}
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &drop)
	})
	return errors.Join(controlErr, err)
}

// die runs work on n connections, and returns when all are dead.
func (d *database) die(t *testing.T, when death, n int, work func(*database) error) {
	died := make(chan error, 2*n)
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{KeepAlive: -1}).DialContext(t.Context(), network, address)
		return &dyingConn{conn, when, died, t.Context().Done()}, err
	}
	// Both drivers send each statement with its arguments in one unencrypted write.
	client := *d
	if d.dialect == sqlfence.PostgreSQL {
		config, err := pgx.ParseConfig(cmp.Or(os.Getenv("QUORUMLOCK_TEST_POSTGRES"), localPostgres))
		must(t, err)
		config.DialFunc, config.TLSConfig, config.DefaultQueryExecMode = dial, nil, pgx.QueryExecModeExec
		client.DB = stdlib.OpenDB(*config)
	} else {
		config, err := mysql.ParseDSN(cmp.Or(os.Getenv("QUORUMLOCK_TEST_MYSQL"), localMySQL))
		must(t, err)
		config.DialFunc, config.InterpolateParams, config.Logger = dial, true, &mysql.NopLogger{}
		connector, err := mysql.NewConnector(config)
		must(t, err)
		client.DB = sql.OpenDB(connector)
	}
	var workers sync.WaitGroup
	t.Cleanup(func() { workers.Wait(); _ = client.Close() })
	for range n {
		workers.Go(func() { died <- errors.Join(errors.New("the client did not die"), work(&client)) })
	}
	for range n {
		must(t, <-died)
	}
}

func TestSuccessorOfADeadMachineWrites(t *testing.T) {
	t.Parallel()
	const (
		queued = 12
		limit  = queued * idle * 2 / 3 // less than one timeout for each queued transaction
		large  = `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT repeat('x', 100000) FROM n`
	)
	for name, c := range map[string]struct {
		death
		transactions int
		guard        bool
	}{
		"within a request":    {death{request: "SELECT 4711", unsent: 5}, 1, false}, // in PostgreSQL, all but the Sync message
		"during a result":     {death{request: large}, 1, false},
		"queued transactions": {death{request: "INSERT INTO", proxied: true}, queued, false},
		"queued guards":       {death{request: "INSERT INTO", proxied: true}, queued, true},
	} {
		t.Run(name, func(t *testing.T) {
			onServers(t, func(t *testing.T, d *database) {
				must(t, d.admit(t, "a", 1))
				f := d.bounded(t, idle)
				d.die(t, c.death, c.transactions, func(client *database) error {
					if c.guard {
						return f.Guard(client.DB).Admit(t.Context(), "a", 1)
					}
					return client.fenced(t.Context(), f, 1, func(tx *sql.Tx) error { return tx.QueryRow(c.request).Scan(new(any)) })
				})
				must(t, d.fenced(testenv.Within(t, limit), d.bounded(t, time.Minute), 2, nil))
				require.Equal(t, []entry{{0, 2}}, d.entries(t))
			})
		})
	}
}

func TestPgxSuccessorOfQueuedTransactionsOfADeadMachineWrites(t *testing.T) {
	testenv.SkipRealTime(t)
	t.Parallel()
	const queued = 12
	d := openPostgres(t, pgx.QueryExecModeCacheStatement)
	f := d.bounded(t, idle)
	d.die(t, death{request: "INSERT INTO", proxied: true}, queued, func(client *database) error {
		conn, err := client.Conn(t.Context()) // only a way to get a pgx connection that dies
		if err != nil {
			return err
		}
		defer conn.Close()
		return conn.Raw(func(raw any) error {
			return pgx.BeginFunc(t.Context(), raw.(*stdlib.Conn).Conn(), func(tx pgx.Tx) error {
				return sqlfence.AdmitPgx(t.Context(), f, tx, "a", 1)
			})
		})
	})
	ctx := testenv.Within(t, queued*idle*2/3) // less than one timeout for each queued transaction
	must(t, d.viaPgx(t, nil).fencedPgx(ctx, d.bounded(t, time.Minute), "a", 2))
	require.Equal(t, []entry{{0, 2}}, d.entries(t))
}
