package dbtest

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"

	"github.com/quorumlock/quorumlock/fencing"
)

func TestGuardAdmitsParallelRequestsAtEveryDefaultLevel(t *testing.T) {
	const senders = 4
	test := func(t *testing.T, d *database) {
		d.SetMaxIdleConns(senders)
		guard := d.fence.Guard(d.DB)
		// The senders race to create a row, to raise its token, and to repeat that token.
		for round := range 12 {
			resource, token := fmt.Sprint(round/4), fencing.Token(34+round/2)
			var all sync.WaitGroup
			for range senders {
				all.Go(func() { assert.NoError(t, guard.Admit(t.Context(), resource, token)) })
			}
			all.Wait()
			refused(t, guard.Admit(t.Context(), resource, 33), resource, 33, token)
		}
	}
	for _, level := range []string{"read committed", "repeatable read", "serializable"} {
		t.Run("PostgreSQL/"+level, func(t *testing.T) {
			d := openPostgres(t, pgx.QueryExecModeCacheStatement)
			test(t, d.postgresWith(t, map[string]string{"default_transaction_isolation": level}))
		})
		t.Run("MySQL/"+level, func(t *testing.T) {
			d := openMySQL(t, func(*mysql.Config) {})
			d.SetMaxOpenConns(senders)
			d.setInEachSession(t, senders, "SET SESSION TRANSACTION ISOLATION LEVEL "+strings.ToUpper(level),
				"/*M!101108 SET innodb_snapshot_isolation = ON */") // the default of newer versions of MariaDB
			test(t, d)
		})
	}
}

// setInEachSession runs the statements on each of n connections, which stay in the pool.
func (d *database) setInEachSession(t *testing.T, n int, statements ...string) {
	d.SetMaxIdleConns(n)
	for range n {
		conn, err := d.Conn(t.Context())
		must(t, err)
		defer conn.Close()
		for _, statement := range statements {
			_, err := conn.ExecContext(t.Context(), statement)
			must(t, err)
		}
	}
}
