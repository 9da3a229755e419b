package sqlfence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/quorumlock/quorumlock/fencing"
)

// AdmitPgx is [Fence.Admit] for a pgx.Tx of github.com/jackc/pgx. It gives the same guarantee and returns the same errors.
// It uses the same table, so writers that use pgx and writers that use database/sql may share a resource. The dialect of
// f must be PostgreSQL.
//
//	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//		if err := sqlfence.AdmitPgx(ctx, fence, tx, "invoice/4711", token); err != nil {
//			return err // matches fencing.ErrStale if a newer token was admitted
//		}
//		// read, decide and write in tx
//	})
//
// The compiler infers Tag, which is pgconn.CommandTag. AdmitPgx never calls Commit or Rollback. It requires them so that
// a pool or a connection, which would fence nothing, does not compile.
//
// A rejection aborts tx, and PostgreSQL logs it as an error that quotes "sqlfence: stale token". If tx is nested in another
// transaction, a rollback of tx undoes the admission. The outer transaction must then not write without its own admission.
//
// AdmitPgx takes one round trip in each of pgx's query execution modes. It prepares no
// statement. So a tracer sees the token and the resource's name, in hexadecimal, as part of the SQL text.
func AdmitPgx[Tag any](ctx context.Context, f *Fence, tx interface {
	Exec(ctx context.Context, sql string, args ...any) (Tag, error)
	Commit(ctx context.Context) error
	Rollback(ctx context.Context) error
}, resource string, t fencing.Token) error {
	if err := cmp.Or(f.checkForPgx(), checkAdmission(ctx, resource, t)); err != nil {
		return err
	}
	if tx == nil {
		return errNilTx
	}
	first, retry := f.pgxQueries(resource, t)
	_, err := tx.Exec(ctx, first)
	for err != nil && strings.Contains(err.Error(), waitedLong) {
		_, err = tx.Exec(ctx, retry)
	}
	if admitted, isStale := parseRejection(err); isStale {
		return &fencing.StaleError{Resource: resource, Presented: t, Admitted: admitted}
	}
	return f.wrapAdmissionError(err, resource, t)
}

// CreateTablePgx is [Fence.CreateTable] for a *pgxpool.Pool or a *pgx.Conn. The dialect of f must be PostgreSQL.
func CreateTablePgx[Tag any](ctx context.Context, f *Fence, db interface {
	Exec(ctx context.Context, sql string, args ...any) (Tag, error)
}) error {
	if err := f.checkForPgx(); err != nil {
		return err
	}
	if ctx == nil || db == nil {
		return errNilForCreateTable
	}
	return f.createTable(tableClient{
		exec: func(query string) error {
			_, err := db.Exec(ctx, query)
			return err
		},
		hasRows: func(query string) (bool, error) {
			tag, err := db.Exec(ctx, query)
			if err != nil {
				return false, err
			}
			counted, ok := any(tag).(interface{ RowsAffected() int64 })
			if !ok {
				return false, fmt.Errorf("the result of Exec is a %T, but must be a pgconn.CommandTag", tag)
			}
			return counted.RowsAffected() > 0, nil
		},
	})
}

func (f *Fence) checkForPgx() error {
	if f == nil {
		return errors.New("sqlfence: nil fence")
	}
	if f.dialect != PostgreSQL {
		return fmt.Errorf("sqlfence: the fence's dialect is %v, but must be PostgreSQL for pgx", f.dialect)
	}
	return nil
}

// upsertOrFail succeeds only if the token is admitted. It reports every other outcome through a failed cast, as
// timedUpsertPostgreSQL does, because Exec returns only the last result of a query with several statements. A later SELECT
// could report the outcome too, but at serializable that read makes transactions for different resources conflict.
//
// The messages are concatenated, so that an error which merely quotes the query is not mistaken for one of them.
const upsertOrFail = `WITH stored AS (
	INSERT INTO %[1]s AS held (resource, token) VALUES (decode('%[2]x', 'hex'), %[3]d)
	ON CONFLICT (resource) DO UPDATE SET token = GREATEST(held.token, EXCLUDED.token) RETURNING token)
SELECT CAST(CASE
	WHEN max(token) > %[3]d THEN 'sqlfence: ' || 'stale token, the table has ' || max(token)
	WHEN %[4]s THEN 'sqlfence: ' || 'retrying after a long lock wait'
	WHEN max(token) = %[3]d THEN '0'
	ELSE 'sqlfence: ' || 'the table has not stored the token' END AS bigint) FROM stored`

var rejection = regexp.MustCompile(`sqlfence: stale token, the table has (\d+)`)

// pgxQueries returns the query that admits t, and the one that repeats it after a long wait.
//
// They have no arguments, since only then does pgx send several statements in one message. The resource's name is
// written in hexadecimal, so it needs no escaping.
//
// PostgreSQL refuses a savepoint outside a transaction. So both queries fail before the upsert if the transaction has ended,
// or if it only looks like one and commits each statement.
func (f *Fence) pgxQueries(resource string, t fencing.Token) (first, retry string) {
	const release = "RELEASE " + setSavepoint
	upsert := fmt.Sprintf(upsertOrFail, f.sql.quotedTable, resource, int64(t), f.sql.hasWaitedLong)
	// The timeouts come first, so that the transaction never holds the row without them, and a retry does not undo them.
	return joinStatements(f.sql.setTimeouts, setSavepoint, upsert, release), joinStatements("ROLLBACK TO "+setSavepoint, upsert, release)
}

func joinStatements(statements ...string) string { return strings.Join(statements, ";\n") }

// parseRejection reports whether err is the rejection of upsertOrFail, and returns the token that the table has.
func parseRejection(err error) (admitted fencing.Token, isStale bool) {
	if err == nil {
		return 0, false
	}
	match := rejection.FindStringSubmatch(err.Error())
	if match == nil {
		return 0, false
	}
	admitted, err = fencing.ParseToken(match[1])
	return admitted, err == nil
}
