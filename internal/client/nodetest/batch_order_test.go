package client_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// An unevenHost delays every second proposal, as the scheduler may delay one of two goroutines that propose.
type unevenHost struct {
	raft.Host
	proposals *atomic.Int32
}

func (h unevenHost) Group(i int) raft.Engine { return unevenEngine{h.Host.Group(i), h.proposals} }

type unevenEngine struct {
	raft.Engine
	proposals *atomic.Int32
}

func (e unevenEngine) Propose(ctx context.Context, entry []byte) error {
	if e.proposals.Add(1)%2 == 0 {
		simtest.Elapse(500 * time.Microsecond)
	}
	return e.Engine.Propose(ctx, entry)
}

// A batch that overtakes its predecessor has no effect, and the timer of its retransmission takes far longer than a commit.
func TestConcurrentStrictCallsAwaitNoRetransmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 5)
		s.Latency = time.Millisecond
		nodes := s.OpenAllWrapped(t, func(h raft.Host) raft.Host { return unevenHost{h, new(atomic.Int32)} })
		simtest.AwaitReady(t, nodes)
		client := simtest.WatchClient(t, simtest.NewLinks(nodes), nil, 2)
		defer client.Close()
		require.NoError(t, lockWithin(client.Node, "start", quorumlock.DefaultElectionTimeout))
		for round := range 20 {
			require.NoError(t, callEvery(100*time.Microsecond, 4, func(i int) error {
				began := time.Now()
				_, err := client.Acquire(simtest.Soon(t), fmt.Sprint("order/", round, "/", i))
				if took := time.Since(began); err == nil && took > 8*s.Latency {
					return fmt.Errorf("an acquire took %v", took)
				}
				return err
			}))
		}
	})
}
