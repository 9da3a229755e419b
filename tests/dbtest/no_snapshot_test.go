package dbtest

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/sqlfence"
)

// onMySQL runs the test at repeatable read, with and without prepared statements.
func onMySQL(t *testing.T, test func(*testing.T, *database)) {
	for _, interpolated := range []bool{false, true} {
		t.Run(fmt.Sprint("interpolated=", interpolated), func(t *testing.T) {
			test(t, openMySQL(t, func(c *mysql.Config) { c.InterpolateParams = interpolated }))
		})
	}
}

// pay admits and writes in a transaction of its own.
func (d *database) pay(t *testing.T, resource string, invoice int, token fencing.Token) {
	t.Helper()
	tx := d.begin(t, sql.LevelRepeatableRead)
	must(t, d.fence.Admit(t.Context(), tx, resource, token))
	must(t, d.write(t.Context(), tx, invoice, token))
	must(t, tx.Commit())
}

// Transactions for different resources take turns at a row of their own, and each
// relies on seeing what the one before it wrote.
func TestAdmitTakesNoSnapshot(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		accounts := d.otherTable(t)
		d.exec(t, "INSERT INTO "+accounts+" VALUES (1)")
		invoice := 0
		for resources := 1; resources <= 3; resources++ {
			for _, token := range []fencing.Token{5, 5, 9} { // new rows, a repeat, a raise
				invoice++
				both := []*sql.Tx{d.begin(t, sql.LevelRepeatableRead), d.begin(t, sql.LevelRepeatableRead)}
				for i, tx := range both {
					for r := range resources {
						must(t, d.fence.Admit(t.Context(), tx, fmt.Sprint(resources, "/", i, "/", r), token))
					}
				}
				for i, tx := range both {
					var id int
					must(t, tx.QueryRowContext(t.Context(), "SELECT id FROM "+accounts+" WHERE id = 1 FOR UPDATE").Scan(&id))
					if n := d.payments(t, tx, invoice); n != i {
						t.Errorf("%d resources, token %d: sees %d payments of %d", resources, token, n, i)
					}
					must(t, d.write(t.Context(), tx, invoice, token))
					must(t, tx.Commit())
				}
			}
		}
	})
}

func TestAdmitsInARowMeetNoConflict(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		tx := d.begin(t, sql.LevelRepeatableRead)
		for _, resource := range []string{"a", "b", "c"} {
			d.pay(t, resource, 1, 5)
			must(t, d.fence.Admit(t.Context(), tx, resource, 9))
		}
		if n := d.payments(t, tx, 1); n != 3 {
			t.Errorf("sees %d payments of 3", n)
		}
	})
}

// However the snapshot came about, Admit does not take the transaction for one without.
func TestEverySnapshotIsChecked(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		read := "SELECT COUNT(*) FROM " + d.ledger
		for name, steps := range map[string][]string{
			"a read between two Admits":  {"admit", read},
			"a read before two Admits":   {read, "admit"},
			"a snapshot from the start":  {"START TRANSACTION WITH CONSISTENT SNAPSHOT"},
			"a read that is rolled back": {"admit", "SAVEPOINT s", read, "ROLLBACK TO s"},
		} {
			t.Run(name, func(t *testing.T) {
				tx := d.begin(t, sql.LevelRepeatableRead)
				for _, step := range steps {
					if step == "admit" {
						must(t, d.fence.Admit(t.Context(), tx, "beside "+name, 9))
						continue
					}
					_, err := tx.ExecContext(t.Context(), step)
					must(t, err)
				}
				d.pay(t, name, 1, 5)
				if err := d.fence.Admit(t.Context(), tx, name, 9); !isConflict(err) {
					t.Errorf("got %v, want a conflict", err)
				}
			})
		}
	})
}

// Such a rollback makes the server forget that the transaction has read.
func TestRollbackToTheStartEndsTheSnapshot(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		tx := d.begin(t, sql.LevelRepeatableRead)
		_, err := tx.ExecContext(t.Context(), "SAVEPOINT s")
		must(t, err)
		d.takeSnapshot(t, tx, d.ledger)
		_, err = tx.ExecContext(t.Context(), "ROLLBACK TO s")
		must(t, err)
		d.pay(t, "a", 1, 5)
		must(t, d.fence.Admit(t.Context(), tx, "a", 9))
		if n := d.payments(t, tx, 1); n != 1 {
			t.Errorf("admitted, and sees %d payments of 1", n)
		}
	})
}

func TestCleanupOfOldTokensKeepsTheCheck(t *testing.T) {
	onMySQL(t, func(t *testing.T, d *database) {
		table := d.otherTable(t) + "_fence"
		var err error
		d.fence, err = sqlfence.New(sqlfence.MySQL, sqlfence.Table(table))
		must(t, err)
		must(t, d.fence.CreateTable(t.Context(), d.DB))
		t.Cleanup(func() { d.drop(t, table) })
		for _, c := range []struct {
			steps string
			token fencing.Token
		}{{"clean, pay", 5000}, {"pay, clean", 5000}, {"pay", sqlfence.MaxToken}} {
			d.pay(t, c.steps, 1, c.token)
			tx := d.begin(t, sql.LevelRepeatableRead)
			d.takeSnapshot(t, tx, d.ledger)
			if c.steps == "clean, pay" {
				d.exec(t, "DELETE FROM "+table+" WHERE token < 1000")
			}
			d.pay(t, c.steps, 1, c.token)
			if c.steps == "pay, clean" {
				d.exec(t, "DELETE FROM "+table+" WHERE token < 1000")
			}
			if err := d.fence.Admit(t.Context(), tx, c.steps, c.token); !isConflict(err) {
				t.Errorf("%s: got %v, want a conflict", c.steps, err)
			}
			must(t, tx.Rollback())
		}
	})
}
