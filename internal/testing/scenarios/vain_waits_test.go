package scenarios

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestWaitForOnesOwnLockFailsAtOnce(t *testing.T) {
	type options = []quorumlock.AcquireOption
	shared, twoOfThree := options{quorumlock.Shared()}, options{quorumlock.Limit(3), quorumlock.Permits(2)}
	for name, c := range map[string]struct {
		held, asked         []string
		heldWith, askedWith options
		want                error
	}{
		"the same lock":        {held: []string{"a"}, asked: []string{"a"}, want: quorumlock.ErrInvalid},
		"a fast lock":          {held: []string{"fast/a"}, asked: []string{"fast/a"}, want: quorumlock.ErrInvalid},
		"overlapping names":    {held: []string{"a", "c"}, asked: []string{"b", "c"}, want: quorumlock.ErrInvalid},
		"a reader's upgrade":   {held: []string{"a"}, heldWith: shared, asked: []string{"a"}, want: quorumlock.ErrInvalid},
		"a writer's read":      {held: []string{"a"}, asked: []string{"a"}, askedWith: shared, want: quorumlock.ErrInvalid},
		"too many permits":     {held: []string{"a"}, heldWith: twoOfThree, asked: []string{"a"}, askedWith: twoOfThree, want: quorumlock.ErrInvalid},
		"a conflicting mode":   {held: []string{"a"}, asked: []string{"a"}, askedWith: twoOfThree, want: quorumlock.ErrMode},
		"another lock":         {held: []string{"a"}, asked: []string{"b"}},
		"a second read":        {held: []string{"a"}, heldWith: shared, asked: []string{"a"}, askedWith: shared},
		"the remaining permit": {held: []string{"a"}, heldWith: twoOfThree, asked: []string{"a"}, askedWith: options{quorumlock.Limit(3)}},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClientsOf(t, 2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
				n := l.Node(1)
				outer, err := n.AcquireAll(simtest.Soon(t), c.held, c.heldWith...)
				require.NoError(t, err)
				ctx, _ := outer.Context(simtest.Soon(t))
				ctx, _ = outer.Context(ctx)
				ctx, _ = simtest.Acquired(t, n, "between").Context(ctx)
				_, ctx = errgroup.WithContext(ctx)
				session, err := n.OpenSession(ctx)
				require.NoError(t, err)

				_, err = session.AcquireAll(ctx, c.asked, c.askedWith...)
				require.ErrorIs(t, err, c.want)
				require.NoError(t, outer.Err())
			})
		})
	}
}

// Such a call outlasts the hold, so it gets its turn.
func TestDetachedCallMayWaitForItsCallersLock(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		outer := simtest.Acquired(t, nodes[1], "a")
		held, _ := outer.Context(t.Context())
		detached, cancel := context.WithTimeout(context.WithoutCancel(held), time.Minute)
		defer cancel()
		inner := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].Acquire(detached, "a") })
		simtest.AwaitWaiters(t, nodes[1], "a", 1)
		require.NoError(t, outer.Release(t.Context()))
		require.NoError(t, (<-inner).Err)
	})
}

func TestTryAcquireDoesNotWaitThroughAnOutage(t *testing.T) {
	for role, config := range map[string]locktest.Config{"replica": {Replicas: 3}, "client": {Replicas: 3}, "instance": {Instances: 3}} {
		config.Options = func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL, o.Logger = quorumlock.DefaultElectionTimeout, ttl, testenv.Logger(t)
		}
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := locktest.New(t, config)
				n := cluster.Node(1)
				if role == "client" {
					client, err := cluster.Client(simtest.Soon(t), quorumlock.Options{SessionTTL: ttl, Logger: testenv.Logger(t)})
					require.NoError(t, err)
					n = client.Node
					require.NoError(t, n.Ready(simtest.Soon(t)))
				}
				try := func(name string) (took time.Duration, err error) {
					start := time.Now()
					_, err = n.TryAcquire(simtest.Soon(t), name)
					return time.Since(start), err
				}
				cluster.Partition([]uint64{1}, []uint64{2}, []uint64{3})
				took, err := try("in flight")
				require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
				require.True(t, quorumlock.Retryable(err))
				require.InDelta(t, 5*time.Second, took, float64(3*time.Second), "a call must outlast an election, and no more")

				for _, name := range []string{"strict", "fast/a"} {
					took, err = try(name)
					require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
					require.Zero(t, took)
				}

				cluster.Heal()
				simtest.Elapse(ttl)
				_, err = try("in flight")
				require.NoError(t, err, "the refused call must have left nothing behind")
			})
		})
	}
}

func TestTryAcquireWaitsForAClusterThatStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(1, 3)
		s.Cut(1)
		nodes := s.OpenAll(t)
		defer simtest.CloseAll(t, nodes)
		simtest.Elapse(10 * time.Second)
		tried := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].TryAcquire(t.Context(), "a") })
		simtest.Elapse(10 * time.Second)
		s.Heal()
		require.NoError(t, (<-tried).Err)
	})
}

// A new instance moves to its own replica just after its long wait for the cluster, and leaders change at that time too.
func TestShortGapAfterALongWaitIsNoOutage(t *testing.T) {
	const longWait = 10*time.Second + 100*time.Millisecond // ends just after a periodic health check
	requireOutlastsGap := func(t *testing.T, n *quorumlock.Node, cut, heal func()) {
		cut()
		synctest.Wait()
		tried := simtest.InBackground(func() (*quorumlock.Hold, error) { return n.TryAcquire(t.Context(), "tried") })
		simtest.Elapse(1500 * time.Millisecond) // includes the next health check
		heal()
		require.NoError(t, (<-tried).Err)
	}
	t.Run("the start of a replica", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := simtest.NewLog(1, 3)
			s.Cut(1)
			nodes := s.OpenAll(t)
			defer simtest.CloseAll(t, nodes)
			simtest.Elapse(longWait)
			s.Heal()
			require.NoError(t, nodes[1].Ready(simtest.Soon(t)))
			requireOutlastsGap(t, nodes[1], func() { s.Cut(1) }, s.Heal)
		})
	})
	t.Run("an outage of a client", func(t *testing.T) {
		simtest.RunWithClientsOf(t, 2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
			n := client()
			require.NoError(t, n.Ready(simtest.Soon(t)))
			cut, heal := func() { l.Cut() }, func() { l.Way.SetReachable(1) }
			cut()
			simtest.Elapse(longWait)
			heal()
			for group := range 2 {
				simtest.Acquired(t, n, simtest.NameIn(n, group, "first"))
			}
			requireOutlastsGap(t, n, cut, heal)
		})
	})
}
