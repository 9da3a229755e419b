package local_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// The end of a session changes all its locks in one log entry, so no watcher can keep up with it.
func TestEndOfALargeSessionCostsNoSnapshot(t *testing.T) {
	const groups = 8 // each has a small part of the buffer, so few locks exceed that
	simtest.RunWithClientsOf(t, groups, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		n := l.Nodes[1]
		count := int(local.ProbeKeptChanges(probe.Parts(n).Local.State, 0)) + local.SegmentSize
		holding := func(prefix string, count int) *quorumlock.Session {
			session, err := n.OpenSession(simtest.Soon(t))
			require.NoError(t, err)
			names := make([]string, count)
			for i := range names {
				names[i] = simtest.NameIn(n, 0, fmt.Sprint(prefix, i, "/"))
			}
			for some := range slices.Chunk(names, 32) {
				_, err := session.AcquireAll(simtest.Soon(t), some)
				require.NoError(t, err)
			}
			return session
		}
		holding("stays/", count/2)
		ending := holding("ends/", count)

		ctx, cancel := context.WithCancel(t.Context())
		var watchers sync.WaitGroup
		defer watchers.Wait()
		defer cancel()
		readers := make(map[string]*simtest.WatchReader)
		for through, node := range map[string]*quorumlock.Node{"replica": l.Nodes[2], "client": client()} {
			r := &simtest.WatchReader{Picture: simtest.NewPicture(""), Slow: func() time.Duration { return 0 }}
			readers[through] = r
			watchers.Go(func() { r.Run(ctx, node) })
		}
		simtest.Elapse(time.Second)
		require.NoError(t, ending.Close(simtest.Soon(t)))
		simtest.Elapse(time.Second)
		for through, r := range readers {
			r.Look(func(p *simtest.Picture) {
				require.NoError(t, p.Err, through)
				require.Zero(t, p.Missed, through)
				require.Equal(t, count, p.Kinds[quorumlock.EventReleased], through)
			})
		}
	})
}
