package sqlfence

import (
	"fmt"
	"strings"
)

// Dialect is the SQL dialect of a database.
type Dialect int

const (
	// PostgreSQL requires version 9.6 or later.
	PostgreSQL Dialect = iota + 1
	// MySQL also covers MariaDB. It requires InnoDB, which every version includes.
	MySQL
	// SQLite requires version 3.24 or later.
	SQLite
)

// String returns the database's name.
func (d Dialect) String() string {
	switch d {
	case PostgreSQL:
		return "PostgreSQL"
	case MySQL:
		return "MySQL"
	case SQLite:
		return "SQLite"
	}
	return fmt.Sprintf("Dialect(%d)", int(d))
}

// statements holds the SQL statements for one dialect and table. The table stores the highest admitted fencing token of
// each resource.
//
// In MySQL each resource also has a counter row in the same table, under a derived key. Admitting the same token again
// leaves the resource's token row unchanged, so it increases the counter instead. Every admission thus changes a row,
// which lets a transaction detect that its repeatable-read snapshot is outdated: see snapshot.go.
type statements struct {
	quotedTable   string
	create        string
	selectNothing string // returns no rows; fails if the table is missing
	upsert        string // stores the token unless the stored one is higher; locks the row either way
	read          string // reads the current token, under the upsert's row lock
	lockRows      string // MySQL: creates or locks a resource's token row and counter row, without changing existing ones
	readRows      string // MySQL: reads those rows from the transaction's snapshot
	setCounter    string // MySQL: updates the counter row
	setTimeouts   string // PostgreSQL: lowers the timeouts for the transaction
	hasWaitedLong string // PostgreSQL: the condition for a long wait
	timedUpsert   string // PostgreSQL: the upsert, which fails after a long wait

	usesSearchPath bool // PostgreSQL: the table's name has no schema
}

// Resource names are stored as bytes in every dialect. Depending on its collation, a text column ignores case or
// trailing spaces, so two resources could share a token. It may also reject U+0000 or invalid UTF-8, so some names
// could not be stored.
//
// The conditional upsert of PostgreSQL and SQLite affects one row if the token is admitted, and none if it is rejected.
// The row is locked in both cases, and PostgreSQL compares with the row's newest version, not with the statement's
// snapshot. In the SQL below, "held" is an alias for the row that the table already has.
const (
	conditionalPostgreSQL = `INSERT INTO %s AS held (resource, token) VALUES ($1, $2)
ON CONFLICT (resource) DO UPDATE SET token = EXCLUDED.token WHERE held.token <= EXCLUDED.token`
	conditionalSQLite = `INSERT INTO %s AS held (resource, token) VALUES (?, ?)
ON CONFLICT (resource) DO UPDATE SET token = excluded.token WHERE held.token <= excluded.token`
)

// MySQL's upsert has no condition, and its row count is ambiguous: for an equal or rejected token it is 0 or 1,
// depending on the client's clientFoundRows flag, and 1 also means a new row. So the upsert keeps the higher of the two
// tokens, and a read of the row shows which one it kept.
//
// The read needs FOR UPDATE. At repeatable read, the default, a plain SELECT reads the transaction's snapshot, which
// may hold a token that has since been replaced. The token is passed twice, since MySQL deprecates VALUES(token) and
// MariaDB lacks the row alias that replaces it.
const (
	upsertMySQL = `INSERT INTO %s (resource, token) VALUES (?, ?)
ON DUPLICATE KEY UPDATE token = GREATEST(token, ?)`
	readMySQL = `SELECT token FROM %s WHERE resource = ? FOR UPDATE`
)

// statements returns d's statements for a table whose name has been validated.
func (d Dialect) statements(table string) statements {
	var s statements
	quote := `"`
	switch d {
	case PostgreSQL:
		s.create = `CREATE TABLE IF NOT EXISTS %s (
	resource BYTEA NOT NULL PRIMARY KEY,
	token BIGINT NOT NULL
)`
		s.upsert = conditionalPostgreSQL
		s.read = `SELECT token FROM %s WHERE resource = $1`
	case MySQL:
		quote = "`"
		// 512 bytes fit an index key of every InnoDB row format.
		s.create = `CREATE TABLE IF NOT EXISTS %s (
	resource VARBINARY(512) NOT NULL PRIMARY KEY,
	token BIGINT NOT NULL
) ENGINE = InnoDB`
		s.upsert = upsertMySQL
		s.read = readMySQL
	case SQLite:
		s.create = `CREATE TABLE IF NOT EXISTS %s (
	resource BLOB NOT NULL PRIMARY KEY,
	token INTEGER NOT NULL
) WITHOUT ROWID`
		s.upsert = conditionalSQLite
		s.read = `SELECT token FROM %s WHERE resource = ?`
	}
	s.selectNothing = `SELECT token FROM %s WHERE 1 = 0`

	name := quote + strings.ReplaceAll(table, ".", quote+"."+quote) + quote
	s.quotedTable = name
	if d == MySQL {
		s.lockRows, s.readRows = fmt.Sprintf(lockRowsMySQL, name), fmt.Sprintf(readRowsMySQL, name)
		s.setCounter = fmt.Sprintf(setCounterMySQL, name)
	}
	for _, text := range []*string{&s.create, &s.selectNothing, &s.upsert, &s.read} {
		*text = fmt.Sprintf(*text, name)
	}
	s.usesSearchPath = d == PostgreSQL && !strings.Contains(table, ".")
	return s
}
