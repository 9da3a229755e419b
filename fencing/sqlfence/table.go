package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// Schema returns one SQL statement that creates the table if it does not exist, for use in migrations.
func (f *Fence) Schema() string {
	if f.sql.usesSearchPath {
		return fmt.Sprintf(createUnlessVisible, f.sql.quotedTable, f.sql.create)
	}
	return f.sql.create
}

// CreateTable creates the table if it does not exist. Many processes may call it concurrently. If the table exists, it
// succeeds even without the privilege to create tables. Any other failure wraps the driver's error, also when ctx
// ended.
//
// In PostgreSQL, a table in any schema of the search_path counts, unless [Table] names a schema. CreateTable fails if
// that table is in a later schema than the first, and Admit could not use it. If several of those schemas have the
// table, Admit uses the first. CreateTable then copies the higher tokens of the others into it.
func (f *Fence) CreateTable(ctx context.Context, db *sql.DB) error {
	if ctx == nil || db == nil {
		return errNilForCreateTable
	}
	return f.createTable(tableClient{
		exec: func(query string) error {
			_, err := db.ExecContext(ctx, query)
			return err
		},
		hasRows: func(query string) (found bool, err error) {
			err = db.QueryRowContext(ctx, "SELECT EXISTS ("+query+")").Scan(&found)
			return found, err
		},
	})
}

var errNilForCreateTable = errors.New("sqlfence: create table: nil context or database")

// A tableClient is what creating the table needs from database/sql or pgx.
type tableClient struct {
	exec    func(query string) error
	hasRows func(query string) (bool, error)
}

func (f *Fence) createTable(db tableClient) error {
	var err error
	if f.sql.usesSearchPath {
		err = f.createInSearchPath(db)
	} else {
		err = f.createIfNotExists(db)
	}
	if err != nil {
		return fmt.Errorf("sqlfence: create table %s: %w", f.table, err)
	}
	return nil
}

func (f *Fence) createIfNotExists(db tableClient) error {
	// The table may exist after a failure: another caller has won the race, or this one may not create tables.
	if err := db.exec(f.sql.create); err != nil && db.exec(f.sql.selectNothing) != nil {
		return err
	}
	return nil
}
