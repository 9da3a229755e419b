package session_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const pathRoundTrip = 10 * time.Millisecond

// A longPathHost takes a round trip for each proposal, and loses the next one if asked to.
type longPathHost struct {
	raft.Host
	loseNext *atomic.Bool
}

func (longPathEngine) RoundTrip() time.Duration { return pathRoundTrip }

func (h longPathHost) Group(i int) raft.Engine { return longPathEngine{h.Host.Group(i), h.loseNext} }

type longPathEngine struct {
	raft.Engine
	loseNext *atomic.Bool
}

func (e longPathEngine) Propose(ctx context.Context, entry []byte) error {
	if e.loseNext.Swap(false) {
		return raft.ErrDropped
	}
	simtest.Elapse(pathRoundTrip)
	return e.Engine.Propose(ctx, entry)
}

// medianOfOpenLoop returns the median time of acquires that begin whether or not the earlier ones have returned.
func medianOfOpenLoop(t *testing.T, n *quorumlock.Node) time.Duration {
	const calls, gap = 600, 400 * time.Microsecond
	took := make([]time.Duration, calls)
	var callers sync.WaitGroup
	for i := range calls {
		callers.Go(func() {
			began := time.Now()
			_, err := n.TryAcquire(simtest.Soon(t), fmt.Sprint("job", i))
			assert.NoError(t, err, "a batch that is applied twice would find its own lock")
			took[i] = time.Since(began)
		})
		simtest.Elapse(gap)
	}
	callers.Wait()
	slices.Sort(took)
	return took[calls/2]
}

func onALongPath(t *testing.T, test func(t *testing.T, n *quorumlock.Node, loseNext *atomic.Bool)) {
	synctest.Test(t, func(t *testing.T) {
		s, loseNext := simtest.NewLog(1, 5), new(atomic.Bool)
		s.Faults.Delay = time.Nanosecond // otherwise the simulated log puts batches in order
		nodes := s.OpenAllWrapped(t, func(h raft.Host) raft.Host { return longPathHost{h, loseNext} })
		simtest.Acquired(t, nodes[2], "fast/waits-for-the-feature-level")
		simtest.Elapse(quorumlock.DefaultElectionTimeout)
		simtest.Acquired(t, nodes[2], "first")
		test(t, nodes[2], loseNext)
	})
}

func TestCallsDoNotWaitForBatchesOnALongPath(t *testing.T) {
	onALongPath(t, func(t *testing.T, n *quorumlock.Node, _ *atomic.Bool) {
		require.Less(t, medianOfOpenLoop(t, n), pathRoundTrip*12/10)
	})
}

// The batches behind a lost one are skipped. If each new batch then overtook a retransmission, that would never end.
func TestBatchesGetBackInOrder(t *testing.T) {
	onALongPath(t, func(t *testing.T, n *quorumlock.Node, loseNext *atomic.Bool) {
		time.AfterFunc(2*pathRoundTrip, func() { loseNext.Store(true) })
		require.Less(t, medianOfOpenLoop(t, n), pathRoundTrip*13/10)
		require.False(t, loseNext.Load())
	})
}
