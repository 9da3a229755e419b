package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
)

// The exporter fails on every process, and none ends. It works again once the database is repaired.
func TestFailingSingletonEndsNoProcess(t *testing.T) {
	all := newFive(t, "QUORUMLOCK_MEMBERS")
	l := must(openLedger(all[0].env["LEDGER"]))
	defer l.db.Close()
	require.NoError(t, l.createTables(t.Context()))
	must(l.db.Exec(`CREATE TRIGGER broken BEFORE INSERT ON exports BEGIN SELECT RAISE(ABORT, 'broken'); END`))
	all[0].env["CLIENTS"] = testenv.FreeAddresses(t, 1)[0]
	startAll(all) // a process that ends fails the test

	ctx := testenv.Shortly(t, patience)
	token := func(context.Context) (string, error) { return all[0].env["OPERATOR_TOKEN"], nil }
	client := must(remote.Connect(ctx, remote.Options{Replicas: []string{all[0].env["CLIENTS"]}, Token: token}))
	defer client.Close()
	terms := 0
	for leader, err := range election.Observe(ctx, client, "exporter") {
		require.NoError(t, err)
		if !leader.None() {
			terms++
		}
		if terms > len(all) {
			break
		}
	}

	must(l.db.Exec(`DROP TRIGGER broken`))
	await(t, func() error { return l.db.QueryRow(`SELECT token FROM exports`).Scan(new(int64)) })
	for _, p := range all {
		ask(t, http.MethodGet, p.url("/ready"))
	}
}

// The processes form their cluster while the database is unavailable, and use it once it is back.
func TestProcessesVoteWithoutTheirDatabase(t *testing.T) {
	all := newFive(t, "QUORUMLOCK_MEMBERS")
	missing := filepath.Join(t.TempDir(), "missing")
	for _, p := range all {
		p.env["LEDGER"] = filepath.Join(missing, "ledger.db")
	}
	startAll(all)
	require.NoError(t, os.Mkdir(missing, 0o700))
	require.Contains(t, ask(t, http.MethodPost, all[0].url("/invoices/4711/pay")), "is paid")
}

// Without a quorum, a process still answers what needs no lock.
func TestReadsOutlastAnOutageOfLocks(t *testing.T) {
	all := startAll(newFive(t, "QUORUMLOCK_MEMBERS"))
	paid := ask(t, http.MethodPost, all[0].url("/invoices/4711/pay"))
	for _, p := range all[2:] {
		p.stop()
	}
	await(t, func() error {
		r, err := http.Get(all[0].url("/ready"))
		if err != nil {
			return err
		}
		if r.StatusCode != http.StatusServiceUnavailable {
			err = fmt.Errorf("/ready answers %s", r.Status)
		}
		return errors.Join(err, r.Body.Close())
	})
	require.Equal(t, paid, ask(t, http.MethodGet, all[0].url("/invoices/4711")))
	ask(t, http.MethodGet, all[0].url("/live"))
}
