package dbtest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
)

// payments counts the ledger's entries for an invoice, as tx sees them.
func (d *database) payments(t *testing.T, tx *sql.Tx, invoice int) (n int) {
	t.Helper()
	must(t, tx.QueryRowContext(t.Context(), fmt.Sprintf("SELECT COUNT(*) FROM %s WHERE resource = %d", d.ledger, invoice)).Scan(&n))
	return n
}

// takeSnapshot reads from a table that nobody writes, since a read at MySQL's
// serializable level makes writers wait.
func (d *database) takeSnapshot(t *testing.T, tx *sql.Tx, table string) {
	t.Helper()
	var n int
	must(t, tx.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM "+table).Scan(&n))
}

func (d *database) otherTable(t *testing.T) string {
	name := fmt.Sprintf("%s_%d", d.ledger, tables.Add(1))
	d.exec(t, "CREATE TABLE "+name+" (id INTEGER PRIMARY KEY)")
	t.Cleanup(func() { d.drop(t, name) })
	return name
}

// keepsSnapshot reports whether a transaction's reads stay at the time of its first.
func (d *database) keepsSnapshot(t *testing.T, level sql.IsolationLevel) bool {
	return d.refusesOldSnapshots(t, level) ||
		d.dialect == sqlfence.MySQL && (level == sql.LevelRepeatableRead || level == sql.LevelDefault)
}

// A transaction reads something, another pays the invoice and commits, and the
// first comes to Admit. It must see the payment, or be refused and see it at its
// next try.
func TestAdmitAfterARead(t *testing.T) {
	invoice := 0
	onLevels(t, func(t *testing.T, d *database, level sql.IsolationLevel) {
		other := d.otherTable(t)
		for name, c := range map[string]struct{ standing, payer fencing.Token }{
			"the payer makes the row":     {0, 5},
			"the payer raises the token":  {3, 5},
			"the payer repeats its token": {5, 5},
			"the payer has the new token": {9, 9},
		} {
			t.Run(name, func(t *testing.T) {
				invoice++
				resource := fmt.Sprint("invoice/", invoice)
				if c.standing > 0 {
					must(t, d.admit(t, resource, c.standing))
				}
				late := d.begin(t, level)
				d.takeSnapshot(t, late, other)

				payer := d.begin(t, level)
				must(t, d.fence.Admit(t.Context(), payer, resource, c.payer))
				must(t, d.write(t.Context(), payer, invoice, c.payer))
				must(t, payer.Commit())

				err := d.fence.Admit(t.Context(), late, resource, 9)
				if d.keepsSnapshot(t, level) {
					if errors.Is(err, fencing.ErrStale) || !isConflict(err) {
						t.Fatalf("got %v, want a conflict", err)
					}
					must(t, late.Rollback())
					late = d.begin(t, level)
					d.takeSnapshot(t, late, other)
					err = d.fence.Admit(t.Context(), late, resource, 9)
				}
				must(t, err)
				if n := d.payments(t, late, invoice); n != 1 {
					t.Errorf("admitted, and sees %d payments of 1", n)
				}
			})
		}
	})
}

// Neither the locks nor the check of the snapshot reach another resource.
func TestOtherResourcesDoNotConflict(t *testing.T) {
	onLevels(t, func(t *testing.T, d *database, level sql.IsolationLevel) {
		if d.dialect == sqlfence.SQLite {
			return // it has one writer at a time
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		for _, token := range []fencing.Token{5, 5, 9} { // new rows, a repeat, a raise
			open := d.begin(t, level)
			must(t, d.fence.Admit(ctx, open, "a"+level.String(), token))
			beside := d.begin(t, level)
			must(t, d.fence.Admit(ctx, beside, "b"+level.String(), token))
			must(t, beside.Commit())
			must(t, d.fence.Admit(ctx, open, "c"+level.String(), token))
			must(t, open.Commit())
		}
	})
}

// Earlier releases write the token's row alone, and may share the table.
func TestBesideAWriterThatDoesNotCount(t *testing.T) {
	d := openMySQL(t, func(*mysql.Config) {})
	table := d.otherTable(t) + "_fence"
	fence, err := sqlfence.New(sqlfence.MySQL, sqlfence.Table(table))
	must(t, err)
	must(t, fence.CreateTable(t.Context(), d.DB))
	t.Cleanup(func() { d.drop(t, table) })
	d.fence = fence
	raise := func(token int) {
		d.exec(t, fmt.Sprintf("INSERT INTO %s VALUES ('a', %d) ON DUPLICATE KEY UPDATE token = GREATEST(token, %[2]d)", table, token))
	}
	for _, token := range []int{3, 5} { // it makes the row, then raises it
		late := d.begin(t, sql.LevelRepeatableRead)
		d.takeSnapshot(t, late, d.ledger)
		raise(token)
		if err := fence.Admit(t.Context(), late, "a", 9); !isConflict(err) {
			t.Fatalf("after token %d: %v, want a conflict", token, err)
		}
		must(t, late.Rollback())
	}
	refused(t, d.admit(t, "a", 4), "a", 4, 5)
	must(t, d.admit(t, "a", 9))
	must(t, d.admit(t, "a", 9))
	var token, repeats int
	must(t, d.QueryRowContext(t.Context(), "SELECT token FROM "+table+" WHERE resource = 'a'").Scan(&token))
	must(t, d.QueryRowContext(t.Context(), "SELECT token FROM "+table+" WHERE resource = CONCAT('sqlfence:', SHA2('a', 256))").Scan(&repeats))
	if token != 9 || repeats != 9 {
		t.Errorf("the table has token %d and count %d, want 9 and 9", token, repeats)
	}
}

// A guard writes nothing, so its check of the same token outdates no snapshot.
func TestGuardOutdatesNoSnapshot(t *testing.T) {
	d := openMySQL(t, func(*mysql.Config) {})
	must(t, d.admit(t, "a", 5))
	tx := d.begin(t, sql.LevelRepeatableRead)
	d.takeSnapshot(t, tx, d.ledger)
	must(t, d.fence.Guard(d.DB).Admit(t.Context(), "a", 5))
	must(t, d.fence.Admit(t.Context(), tx, "a", 5))
}
