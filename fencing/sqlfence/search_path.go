package sqlfence

import (
	"errors"
	"fmt"
)

// PostgreSQL resolves a name without a schema along the whole search_path, but CREATE TABLE IF NOT EXISTS looks only in the
// first schema. If the table is in a later one, that statement would hide it behind an empty table.
// See docs/design/sql-fencing.md, "One table".
const (
	// No line ends with a semicolon, because migration tools such as goose split a file there.
	createUnlessVisible = `DO $$ BEGIN IF to_regclass('%s') IS NULL THEN
%s; END IF; END $$`

	selectVisible = `SELECT 1 WHERE to_regclass('%[1]s') IS NOT NULL`

	// tablesInPath has a row for each schema of the search_path. Its candidate is NULL if the schema lacks the table.
	tablesInPath = `unnest(current_schemas(false)) AS path (name), to_regclass(quote_ident(name) || '.%[1]s') AS candidate`

	// isUsable is true if the candidate has the columns of a fencing table, and this role may write them.
	isUsable = `2 = (SELECT count(*) FROM pg_catalog.pg_attribute WHERE attrelid = candidate
	AND (attname = 'token' OR attname = 'resource' AND atttypid = 'bytea'::regtype)
	AND has_column_privilege(attrelid, attnum, 'SELECT') AND has_column_privilege(attrelid, attnum, 'INSERT')
	AND (attname = 'resource' OR has_column_privilege(attrelid, attnum, 'UPDATE')))`

	selectUnusableInLaterSchema = `SELECT 1 FROM ` + tablesInPath + `
WHERE candidate = to_regclass('%[1]s') AND name <> current_schema() AND NOT ` + isUsable

	// selectHidden skips a table in which this role cannot have stored tokens.
	selectHidden = `SELECT candidate FROM ` + tablesInPath + ` WHERE candidate <> to_regclass('%[1]s') AND ` + isUsable

	// mergeHidden raises the visible table's tokens to those of the tables that it hides. It locks only the rows that it raises.
	mergeHidden = `DO $$ DECLARE hidden regclass; BEGIN FOR hidden IN ` + selectHidden + ` LOOP
	EXECUTE 'INSERT INTO %[1]s AS held (resource, token) SELECT resource, token FROM ' || hidden::text || ' AS hidden
		WHERE NOT EXISTS (SELECT FROM %[1]s AS visible WHERE visible.resource = hidden.resource AND visible.token >= hidden.token)
		ORDER BY resource ON CONFLICT (resource) DO UPDATE SET token = GREATEST(held.token, EXCLUDED.token)';
END LOOP; END $$`
)

var errUnusableTable = errors.New("a later schema of the search_path has a table of that name, " +
	"which this role may not use or which has other columns. " +
	"If it has this application's tokens, grant SELECT, INSERT and UPDATE on it. " +
	`Otherwise name a table of your own, as in sqlfence.Table("myschema.quorumlock_fencing")`)

// createInSearchPath creates the table unless one is visible. It needs PL/pgSQL only if one table hides another.
func (f *Fence) createInSearchPath(db tableClient) error {
	found := func(query string) (bool, error) { return db.hasRows(fmt.Sprintf(query, f.sql.quotedTable)) }
	switch isVisible, err := found(selectVisible); {
	case err != nil:
		return err
	case !isVisible:
		return f.createIfNotExists(db)
	}
	switch isUnusable, err := found(selectUnusableInLaterSchema); {
	case err != nil:
		return err
	case isUnusable: // a new table would hide it, and it may have tokens
		return errUnusableTable
	}
	if hidesAnother, err := found(selectHidden); err != nil || !hidesAnother {
		return err
	}
	// Concurrent callers conflict unless they use read committed. That comes second, since it cannot be set in a caller's transaction.
	merge := fmt.Sprintf(mergeHidden, f.sql.quotedTable)
	if err := db.exec(merge); err != nil && db.exec("SET TRANSACTION ISOLATION LEVEL READ COMMITTED;\n"+merge) != nil {
		return fmt.Errorf("copy the tokens of a second table in the search_path: %w", err)
	}
	return nil
}
