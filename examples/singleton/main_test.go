package main

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestSuccessorExportsAndALateWriteIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := openExporter(filepath.Join(t.TempDir(), "exports.db"))
		require.NoError(t, err)
		defer e.db.Close()
		type leader struct {
			id   uint64
			term *election.Term
		}
		leaders := make(chan leader, 10)
		c := locktest.New(t, locktest.Config{Instances: 3})
		var instances sync.WaitGroup
		defer instances.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, id := range c.Replicas() {
			node := c.Node(id)
			instances.Go(func() {
				_ = election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
					leaders <- leader{id, term}
					return e.run(ctx, term)
				})
			})
		}
		records := func(l leader) (n int) {
			require.NoError(t, e.db.QueryRow("SELECT COUNT(*) FROM exports WHERE token = ?", int64(l.term.Token())).Scan(&n))
			return n
		}

		first := <-leaders
		time.Sleep(2500 * time.Millisecond)
		require.NoError(t, c.Crash(first.id))
		second := <-leaders
		time.Sleep(1500 * time.Millisecond)
		require.NotEqual(t, first.id, second.id)
		require.Equal(t, 2, records(second))

		require.ErrorIs(t, e.export(ctx, first.term), fencing.ErrStale)
		require.Equal(t, 3, records(first))
	})
}
