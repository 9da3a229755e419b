package local_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A slowBook is a host whose record of the peers may be under way to a disk that takes its time.
type slowBook struct {
	raft.Host
	writes *atomic.Bool // once more
}

func (h slowBook) DiskIDs() (seen, paired map[uint64][16]byte) {
	if h.writes.Swap(false) {
		time.Sleep(2 * quorumlock.DefaultElectionTimeout / 3) // two syncs, each as slow as docs/design/engine.md allows
	}
	return h.Host.DiskIDs()
}

// A leader looks at the leases also while its record of the peers is written.
func TestExpiryDoesNotWaitForTheBook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, nodes, writes := simtest.NewLog(1, 3), make(map[uint64]*quorumlock.Node), new(atomic.Bool)
		for _, id := range s.IDs() {
			o, start := s.Options(id), time.Now()
			probe.InstallEngine(&o, func(replica uint64, zone string, level byte, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity) {
				host, id := s.OpenReplica(replica, zone, level, m, ev)
				return slowBook{host, writes}, id
			}, func() time.Duration { return time.Since(start) + time.Hour })
			var err error
			nodes[id], err = quorumlock.Open(o)
			require.NoError(t, err)
			defer nodes[id].Close()
		}
		for _, n := range nodes {
			require.NoError(t, n.Ready(simtest.Soon(t)))
		}
		leader, _ := probe.Engine(nodes[1], 0).Leader()
		holder := leader%3 + 1
		simtest.Acquired(t, nodes[holder], "job")
		require.NoError(t, nodes[holder].Close(), "which tells nobody")
		ctx, cancel := context.WithTimeout(t.Context(), quorumlock.DefaultSessionTTL)
		defer cancel()
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		writes.Store(true)
		_, err := nodes[leader].Acquire(ctx, "job")
		require.NoError(t, err, "the locks of a crashed holder are free within the TTL")
	})
}
