package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktest"
)

// The caller learns neither who holds the lock nor what is wrong with the database.
func TestCallerGetsOnlyTheStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3})
		s := &service{node: c.Node(1), ledger: must(openLedger(filepath.Join(t.TempDir(), "missing", "ledger.db")))}
		defer s.ledger.db.Close()
		must(c.Node(2).Acquire(t.Context(), "invoice/4711"))
		for status, handler := range map[int]http.HandlerFunc{http.StatusConflict: s.pay, http.StatusInternalServerError: s.show} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil)
			r.SetPathValue("number", "4711")
			handler(w, r)
			require.Equal(t, status, w.Code)
			require.Equal(t, http.StatusText(status)+"\n", w.Body.String())
		}
	})
}
