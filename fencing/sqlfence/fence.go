package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"regexp"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// MaxToken is the largest token that fits the table's signed 64-bit column.
const MaxToken fencing.Token = math.MaxInt64

// DefaultTable is the table's name unless the Table option overrides it.
const DefaultTable = "quorumlock_fencing"

// Fence checks fencing tokens against one table of a database, which stores the highest admitted token of each
// resource. It holds no connection, and is safe for concurrent use.
type Fence struct {
	dialect Dialect
	table   string
	sql     statements

	idleTimeout      time.Duration
	isIdleTimeoutSet bool // by the option
}

// Option changes a default of [New].
type Option func(*Fence)

// Table names the table: one identifier or two with a dot between, as in
// "locks.fencing". An identifier is up to 63 ASCII letters, digits and
// underscores, and does not begin with a digit. It is always quoted, so
// reserved words are allowed and case is preserved.
func Table(name string) Option {
	return func(f *Fence) { f.table = name }
}

// New returns a Fence, or an error if the dialect is unknown or an option is invalid. It does not access a database.
func New(dialect Dialect, opts ...Option) (*Fence, error) {
	f := &Fence{dialect: dialect, table: DefaultTable, idleTimeout: defaultIdleTimeout}
	for _, opt := range opts {
		if opt != nil {
			opt(f)
		}
	}
	switch dialect {
	case PostgreSQL, MySQL, SQLite:
	default:
		return nil, fmt.Errorf("sqlfence: unknown dialect %d", int(dialect))
	}
	if !identifier.MatchString(f.table) {
		return nil, fmt.Errorf("sqlfence: table name %q is not an identifier", f.table)
	}
	f.sql = dialect.statements(f.table)
	if err := f.applyIdleTimeout(); err != nil {
		return nil, err
	}
	return f, nil
}

// identifier matches a valid table name. The limit of 63 bytes is PostgreSQL's, which silently truncates longer names.
var identifier = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?$`)

// missingTable matches the drivers' messages for a missing table, since they share no error type.
var missingTable = regexp.MustCompile(`42P01|relation .+ does not exist|Table .+ doesn't exist|no such table`)

// Admit admits t for the resource as part of tx, and returns nil when tx may
// write. The package documentation says when to call it and what it guarantees.
//
// It waits until other transactions that called Admit for the same resource have ended. The errors are:
//
//   - one that matches fencing.ErrStale, a *fencing.StaleError, when a newer token
//     was admitted and committed, or was admitted in tx itself;
//   - one that matches ErrOutdatedSnapshot, in MySQL and MariaDB, when tx would
//     not see the writes of a transaction that was admitted before it;
//   - fencing.ErrToken for the zero token and for one above MaxToken, and
//     fencing.ErrResource for a bad name, without touching the database;
//   - one that names Transact, in MySQL and MariaDB with IdleTimeout, when tx does not come from it;
//   - the driver's own error, wrapped, when the token could not be checked. If the table is missing, the message says
//     so: see CreateTable. If ctx ended, the error depends on the driver, and the connection is usually lost.
//
// Roll tx back after any of them.
func (f *Fence) Admit(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	return f.admit(ctx, tx, resource, t, f.admitMySQLWithSnapshotCheck)
}

// An admitFunc is a strategy for admitting a token that has already been validated.
type admitFunc func(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error

// admit validates the arguments, admits the token and wraps any error. mysqlAdmit is the strategy for MySQL: either
// admitMySQL, or admitMySQLWithSnapshotCheck, which also checks that tx's repeatable-read snapshot is current. Other
// dialects ignore it.
func (f *Fence) admit(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token, mysqlAdmit admitFunc) error {
	if err := checkAdmission(ctx, resource, t); err != nil {
		return err
	}
	if tx == nil {
		return errNilTx
	}
	admit := f.admitSQLite
	switch f.dialect {
	case MySQL:
		admit = mysqlAdmit
	case PostgreSQL:
		admit = f.admitPostgreSQL
	}
	return f.wrapAdmissionError(admit(ctx, tx, resource, t), resource, t)
}

var errNilTx = errors.New("sqlfence: nil transaction")

func checkAdmission(ctx context.Context, resource string, t fencing.Token) error {
	if err := fencing.Check(ctx, resource, t); err != nil {
		return err
	}
	if t > MaxToken {
		return fmt.Errorf("%w: %d does not fit the SQL column, whose maximum is %d", fencing.ErrToken, t, MaxToken)
	}
	return nil
}

// wrapAdmissionError adds the token and the resource to an error that lacks them. It returns nil for nil.
func (f *Fence) wrapAdmissionError(err error, resource string, t fencing.Token) error {
	switch {
	case err == nil, errors.Is(err, fencing.ErrStale):
		return err
	case errors.Is(err, ErrOutdatedSnapshot):
		return fmt.Errorf("sqlfence: token %d for %q not admitted: %w", t, resource, err)
	case missingTable.MatchString(err.Error()):
		return fmt.Errorf("sqlfence: the database has no table %s: call CreateTable or CreateTablePgx once, or run what Schema returns: %w", f.table, err)
	}
	return fmt.Errorf("sqlfence: token %d for %q not checked: %w", t, resource, err)
}

// admitSQLite admits t in SQLite. The number of affected rows shows whether t was admitted.
func (f *Fence) admitSQLite(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	result, err := tx.ExecContext(ctx, f.sql.upsert, []byte(resource), int64(t))
	if err != nil {
		return err
	}
	affected, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if affected > 0 {
		return nil
	}
	return f.staleError(ctx, tx, resource, t)
}

func (f *Fence) staleError(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	// The token is stale even if the admitted token cannot be read.
	admitted, err := f.readToken(ctx, tx, resource)
	if err != nil {
		admitted = 0
	}
	return &fencing.StaleError{Resource: resource, Presented: t, Admitted: admitted}
}

// admitMySQL admits t in MySQL. The upsert keeps the higher token, and reading the row back shows whether t was
// admitted.
func (f *Fence) admitMySQL(ctx context.Context, tx *sql.Tx, resource string, t fencing.Token) error {
	if _, err := tx.ExecContext(ctx, f.sql.upsert, []byte(resource), int64(t), int64(t)); err != nil {
		return err
	}
	admitted, err := f.readToken(ctx, tx, resource)
	switch {
	case err != nil:
		return err
	case admitted > t:
		return &fencing.StaleError{Resource: resource, Presented: t, Admitted: admitted}
	case admitted < t:
		return fmt.Errorf("table %s kept %d instead; its schema is not that of sqlfence", f.table, admitted)
	}
	return nil
}

func (f *Fence) readToken(ctx context.Context, tx *sql.Tx, resource string) (fencing.Token, error) {
	var token int64
	err := tx.QueryRowContext(ctx, f.sql.read, []byte(resource)).Scan(&token)
	return fencing.Token(token), err
}
