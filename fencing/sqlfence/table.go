package sqlfence

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// PostgreSQL resolves a name without a schema along the whole search_path, but CREATE TABLE IF NOT EXISTS looks only in the
// first schema. If the table is in a later one, that statement would hide it behind an empty table.
const (
	// No line ends with a semicolon, because migration tools such as goose split a file there.
	createUnlessVisiblePostgreSQL = `DO $$ BEGIN IF to_regclass('%s') IS NULL THEN
%s; END IF; END $$`

	// mergeHiddenPostgreSQL raises the visible table's tokens to those of the tables that it hides. It skips a table that this
	// role cannot have used, and locks only the rows that it raises. At read committed, concurrent callers do not conflict.
	mergeHiddenPostgreSQL = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
DO $$ DECLARE hidden regclass; BEGIN
FOR hidden IN SELECT candidate FROM unnest(current_schemas(false)) AS path (name), to_regclass(quote_ident(name) || '.%[1]s') AS candidate
	WHERE candidate <> to_regclass('%[1]s') AND has_table_privilege(candidate, 'SELECT') AND has_table_privilege(candidate, 'INSERT')
LOOP
	EXECUTE 'INSERT INTO %[1]s AS held (resource, token) SELECT resource, token FROM ' || hidden::text || ' AS hidden
		WHERE NOT EXISTS (SELECT FROM %[1]s AS visible WHERE visible.resource = hidden.resource AND visible.token >= hidden.token)
		ORDER BY resource ON CONFLICT (resource) DO UPDATE SET token = GREATEST(held.token, EXCLUDED.token)';
END LOOP; END $$`
)

// Schema returns one SQL statement that creates the table if it does not exist, for use in migrations.
func (f *Fence) Schema() string { return f.sql.schema }

// CreateTable creates the table if it does not exist. Many processes may call it concurrently. If the table exists, it
// succeeds even without the privilege to create tables. Any other failure wraps the driver's error, also when ctx
// ended.
//
// In PostgreSQL, a table in any schema of the search_path counts, unless [Table] names a schema. If several of those
// schemas have the table, Admit uses the first. CreateTable then copies the higher tokens of the others into it.
func (f *Fence) CreateTable(ctx context.Context, db *sql.DB) error {
	if ctx == nil || db == nil {
		return errNilForCreateTable
	}
	return f.createTable(func(query string) error {
		_, err := db.ExecContext(ctx, query)
		return err
	})
}

var errNilForCreateTable = errors.New("sqlfence: create table: nil context or database")

func (f *Fence) createTable(exec func(query string) error) error {
	// The table may exist after a failure: another caller has won the race, or this one may not create tables.
	if err := exec(f.sql.schema); err != nil && exec(f.sql.selectNothing) != nil {
		return fmt.Errorf("sqlfence: create table %s: %w", f.table, err)
	}
	if f.sql.mergeHidden == "" {
		return nil
	}
	if err := exec(f.sql.mergeHidden); err != nil {
		return fmt.Errorf("sqlfence: copy the tokens of a second table %s in the search_path: %w", f.table, err)
	}
	return nil
}
