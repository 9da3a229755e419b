package scenarios

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// The tests of this file are kinds of failures that users of other lock systems
// reported of losses, of renewals, and of what is not a loss; see cases_test.go.

// A loss says of which hold, why and when, and so does every later call: none fails
// by what lies beneath.
//
// In vitessio/vitess#20340, a lock expired during an operation, which later failed with a confusing "lease not
// found".
func TestLossSaysWhichWhyAndWhen(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		over := whenOver(t, h)
		s.Cut(1)
		end := <-over
		for _, when := range []string{"cut off", "healed"} {
			for what, err := range map[string]error{
				"cause": end.cause, "Err": h.Err(), "Release": h.Release(simtest.Soon(t)), "Validate": h.Validate(simtest.Soon(t)),
				"Downgrade": h.Downgrade(simtest.Soon(t)), "SetValue": h.SetValue(simtest.Soon(t), "x"),
				"HandOver": h.HandOver(simtest.Soon(t), h.Session().ID()),
			} {
				var lost *quorumlock.LostError
				require.ErrorAs(t, err, &lost, "%s, %s", what, when)
				require.ErrorIs(t, err, quorumlock.ErrLost)
				require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
				require.Equal(t, []any{"job", h.Token()}, []any{lost.Name, lost.Token})
				require.True(t, lost.At.Equal(end.at), "%s, %s: lost at %v, told at %v", what, when, lost.At, end.at)
			}
			if when == "cut off" {
				require.True(t, time.Now().Equal(end.at), "at once: nobody is asked who cannot be reached")
			}
			s.Heal()
			simtest.Elapse(time.Second)
		}
	})
}

// That the cluster cannot be reached is one thing, and that a hold is lost another:
// the first is no loss while the lease lasts, and a loss tells which of the two it was.
//
// In awslabs/amazon-dynamodb-lock-client#6, a holder could not tell an outage of the store from the loss of its lock.
func TestOutageIsNotALoss(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(1)
		err = h.Validate(testenv.Within(t, time.Second))
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.NotErrorIs(t, err, quorumlock.ErrLost)
		require.NoError(t, h.Err())
		s.Heal()
		require.NoError(t, h.Validate(simtest.Soon(t)))

		s.Cut(1)
		<-h.Done()
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
		require.ErrorIs(t, h.Err(), quorumlock.ErrNoQuorum)
		s.Heal()
		h, err = nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, nodes[2].Admin().ForceClose(simtest.Soon(t), h.Session().ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
		<-h.Done()
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
		require.NotErrorIs(t, h.Err(), quorumlock.ErrNoQuorum)
	})
}

// A release that is lost on its way is sent until it arrives, although its caller has
// gone and asks no more; until then its holder has nothing, and others have to wait.
//
// In apache/curator#1193, a release failed on the network and was forgotten, so the lock stayed taken.
func TestReleaseIsSentUntilItArrives(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Mute(1, true)
		err = h.Release(testenv.Within(t, time.Second))
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, h.Err(), quorumlock.ErrNotHeld, "it does not hold what it gives back")
		_, err = nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		simtest.Elapse(quorumlock.DefaultSessionTTL / 5)
		s.Mute(1, false)
		simtest.Elapse(time.Second)
		next, err := nodes[2].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err, "nobody waits for the end of the lease")
		require.NoError(t, h.Session().Err())
		require.NoError(t, next.Release(simtest.Soon(t)))
	})
}

// jammed is an engine that takes no calls while it is jammed, and renewals always: so
// it is seen which of the two waits for the other.
type jammed struct {
	raft.Engine
	on *atomic.Bool
}

type jammedHost struct {
	raft.Host
	on *atomic.Bool
}

func (h jammedHost) Group(i int) raft.Engine { return jammed{h.Host.Group(i), h.on} }

func (j jammed) Propose(ctx context.Context, entry []byte) error {
	var e wire.Entry
	if err := wire.DecodeEntry(wire.Unbundle(nil, entry)[0], &e); err != nil {
		return err
	}
	if j.on.Load() && e.Batch > 0 {
		<-ctx.Done()
		return raft.ErrOutcomeUnknown
	}
	return j.Engine.Propose(ctx, entry)
}

// However many calls of a process wait to be taken, and for however long, its
// renewals do not stand behind them.
//
// In aws/karpenter#2100 and kubernetes-sigs/kueue#15538, lease renewals shared a rate limiter with all other
// requests.
func TestRenewalsDoNotWaitBehindCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var jam atomic.Bool
		nodes := simtest.NewLog(1, 5).OpenAllWrapped(t, func(h raft.Host) raft.Host { return jammedHost{h, &jam} })
		h, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		jam.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		for range testenv.Sized(t, 10_000, 1000) {
			calls.Go(func() { _, _ = nodes[2].Acquire(ctx, "other") })
		}
		simtest.Elapse(5 * quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Err())
		cancel()
		calls.Wait()
		jam.Store(false)
		require.NoError(t, h.Validate(simtest.Soon(t)))
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// What the wall clocks show, and that they are set while all runs, is nothing to
// anyone: holders keep what they renew, and who is cut off is followed when it was said.
//
// In lukas-krecan/ShedLock#132, #1502 and occurrent#659, expiry depended on clocks that disagreed.
// delta-io/delta-rs#153 says when the holder and the contender must each start their own timer.
func TestWallClocksDoNotMatter(t *testing.T) {
	rng := dice(t)
	clocks := make(map[uint64]*simlog.Clock)
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		c := simlog.NewClock(1000)
		c.SetWall(time.Duration(o.ReplicaID) * 5 * time.Hour)
		clocks[o.ReplicaID] = c
		probe.InstallClock(o, c, c.Trust)
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[2].Acquire(t.Context(), "job") })
		set := func() {
			for id := range uint64(5) {
				c, to := clocks[id+1], time.Duration(rng.IntN(20)-10)*time.Hour
				c.SetWall(to)
			}
		}
		for range 50 {
			set()
			simtest.Elapse(quorumlock.DefaultSessionTTL / 5)
			require.NoError(t, h.Err())
			require.Empty(t, waiting)
		}
		s.Cut(1)
		cut := time.Now()
		for len(waiting) == 0 {
			set()
			simtest.Elapse(quorumlock.DefaultElectionTimeout / 5)
			require.Less(t, time.Since(cut), sessions.Lease(quorumlock.DefaultSessionTTL)+quorumlock.DefaultElectionTimeout)
		}
		require.NoError(t, (<-waiting).Err)
		require.Error(t, h.Err())
		require.GreaterOrEqual(t, time.Since(cut), quorumlock.DefaultSessionTTL/2)
	})
}
