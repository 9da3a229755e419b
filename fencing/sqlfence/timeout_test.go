package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"strings"
	"testing"
	"time"
)

func TestIdleTimeoutRange(t *testing.T) {
	for _, dialect := range []Dialect{PostgreSQL, MySQL, SQLite} {
		for _, d := range []time.Duration{-time.Second, 0, 10, time.Second - 1, 12*time.Hour + 1, math.MaxInt64} {
			f, err := New(dialect, IdleTimeout(d))
			if f != nil || err == nil || !strings.Contains(err.Error(), d.String()+", but must be between 1s and 12h") {
				t.Errorf("%v, %v: %v", dialect, d, err)
			}
		}
	}
}

func TestTransactRefusesNil(t *testing.T) {
	var noContext context.Context
	f, db, fn := new(Fence), new(sql.DB), func(*sql.Tx) error { return nil }
	for i, err := range []error{
		f.Transact(noContext, db, nil, fn), f.Transact(t.Context(), nil, nil, fn), f.Transact(t.Context(), db, nil, nil),
	} {
		if err == nil {
			t.Errorf("call %d succeeded", i)
		}
	}
}

// With innodb_rollback_on_timeout, a second attempt would run outside the transaction.
func TestLockIsRetriedOnlyIfTheTransactionSurvives(t *testing.T) {
	f, err := New(MySQL, IdleTimeout(10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	db := sql.OpenDB(&script{})
	defer db.Close()
	timeout := errors.New("Error 1205 (HY000): Lock wait timeout exceeded; try restarting transaction")
	for _, c := range []struct {
		session  mysqlSession
		err      error
		attempts int
	}{
		{mysqlSession{lockWait: 12}, timeout, 3},
		{mysqlSession{lockWait: 0}, timeout, 1},
		{mysqlSession{lockWait: 12, rollbackOnTimeout: true}, timeout, 1},
		{mysqlSession{lockWait: 12}, errors.New("Error 1213 (40001): Deadlock found"), 1},
	} {
		attempts := 0
		err := transact(t.Context(), db, nil, func(tx *sql.Tx) error {
			mysqlSessions.Store(tx, &c.session)
			defer mysqlSessions.Delete(tx)
			return f.lockMySQL(t.Context(), tx, func() error { attempts++; return c.err })
		})
		if !errors.Is(err, c.err) || attempts != c.attempts {
			t.Errorf("%+v: %d attempts, %v", c, attempts, err)
		}
	}
}
