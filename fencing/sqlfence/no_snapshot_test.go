package sqlfence

import (
	"database/sql"
	"testing"
)

// The counters of the scripted database stay at 0.
func TestServerThatDoesNotCountProvesNothing(t *testing.T) {
	db := sql.OpenDB(&script{})
	defer db.Close()
	tx, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback()
	for _, counter := range []string{"savepoints", "statements"} {
		if noSnapshot, err := lockAndTryToProveNoSnapshot(t.Context(), tx, func() error { return nil }); noSnapshot || err != nil {
			t.Errorf("by %s: %v, %v", counter, noSnapshot, err)
		}
		if err := rememberNoSnapshot(t.Context(), tx); err != nil {
			t.Fatal(err)
		}
	}
}
