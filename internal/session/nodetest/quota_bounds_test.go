package session_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestQuotaOfRate(t *testing.T) {
	simtest.RunWithQuotas(t, []quorumlock.Quota{{Prefix: "team/", Rate: 10, Burst: 3}}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[2]
		var holds []*quorumlock.Hold
		for i := range 3 {
			h, err := n.Acquire(simtest.Soon(t), fmt.Sprint("team/", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		synctest.Wait()
		before, begun := s.Length(), time.Now()
		_, err := n.Acquire(simtest.Soon(t), "team/x")
		e := simtest.QuotaError(t, err, quorumlock.QuotaRate)
		require.Positive(t, e.RetryAfter)
		require.LessOrEqual(t, e.RetryAfter, 100*time.Millisecond+time.Microsecond)
		require.ErrorContains(t, err, `acquire "team/x": quorumlock: quota exceeded: 10 acquires a second for names that begin with "team/": allowed in `)
		require.Zero(t, time.Since(begun), "at once")
		require.Equal(t, before, s.Length(), "and the log knows nothing of it")

		for _, h := range holds {
			require.NoError(t, h.Release(simtest.Soon(t)), "a release is never limited")
		}
		_, err = n.Acquire(simtest.Soon(t), "other")
		require.NoError(t, err, "another name")
		_, err = nodes[3].Acquire(simtest.Soon(t), "team/x")
		require.NoError(t, err, "another process")

		rng := testenv.Rand(t, 1)
		begun = time.Now()
		granted := 0
		for time.Since(begun) < 20*time.Second {
			h, err := n.TryAcquire(simtest.Soon(t), fmt.Sprint("team/", rng.IntN(1000)))
			if err == nil {
				granted++
				require.NoError(t, h.Release(simtest.Soon(t)))
				simtest.Elapse(time.Duration(rng.IntN(int(200 * time.Millisecond))))
				continue
			}
			wait := simtest.QuotaError(t, err, quorumlock.QuotaRate).RetryAfter
			simtest.Elapse(wait)
			h, err = n.Acquire(simtest.Soon(t), "team/again")
			require.NoError(t, err, "after %v, as it was told", wait)
			granted++
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		require.InDelta(t, 200, granted, 25)
	})
}

// Who is beyond every quota keeps what it has: renewals and releases are no acquires.
//
// In aws/karpenter#2100 and kubernetes-sigs/kueue#15538, lease renewals shared a rate limiter with all other
// requests.
func TestQuotasDoNotTouchRenewals(t *testing.T) {
	simtest.RunWithQuotas(t, []quorumlock.Quota{{Rate: 0.001, Burst: 1, Holds: 1}}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		h, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		for begun := time.Now(); time.Since(begun) < 5*quorumlock.DefaultSessionTTL; simtest.Elapse(quorumlock.DefaultSessionTTL / 10) {
			_, err := nodes[2].TryAcquire(simtest.Soon(t), "other")
			require.ErrorIs(t, err, quorumlock.ErrQuota)
		}
		require.NoError(t, h.Err())
		require.NoError(t, h.Validate(simtest.Soon(t)))
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}

func TestQuotaOfHolds(t *testing.T) {
	simtest.RunWithQuotas(t, []quorumlock.Quota{{Holds: 2}}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[2]
		a, err := n.Acquire(simtest.Soon(t), "a")
		require.NoError(t, err)
		_, err = n.Acquire(simtest.Soon(t), "b")
		require.NoError(t, err)
		synctest.Wait()
		before := s.Length()
		for _, f := range []func(context.Context, string, ...quorumlock.AcquireOption) (*quorumlock.Hold, error){n.Acquire, n.TryAcquire} {
			_, err = f(simtest.Soon(t), "c")
			require.Zero(t, simtest.QuotaError(t, err, quorumlock.QuotaHolds).RetryAfter)
			require.ErrorContains(t, err, "quota exceeded: 2 holds for all names")
		}
		require.Equal(t, before, s.Length())
		require.NoError(t, a.Release(simtest.Soon(t)))
		c, err := n.Acquire(simtest.Soon(t), "c")
		require.NoError(t, err, "there is room as soon as Release returned")

		// Until the cluster has freed it, a hold is one.
		s.Cut(2)
		done := make(chan error)
		go func() { done <- c.Release(context.Background()) }()
		synctest.Wait()
		_, err = n.TryAcquire(simtest.Soon(t), "d")
		_ = simtest.QuotaError(t, err, quorumlock.QuotaHolds)
		s.Heal()
		require.NoError(t, <-done)
		_, err = n.TryAcquire(simtest.Soon(t), "d")
		require.NoError(t, err)
		require.Empty(t, probe.Miscounted(n))
	})
}

func TestQuotaOfWaiters(t *testing.T) {
	simtest.RunWithQuotas(t, []quorumlock.Quota{{Waiters: 2}}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[2]
		held, err := nodes[3].Acquire(simtest.Soon(t), "x")
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		answers := make(chan error, 2)
		for range 2 {
			go func() {
				_, err := n.Acquire(ctx, "x")
				answers <- err
			}()
		}
		synctest.Wait()
		_, err = n.Acquire(simtest.Soon(t), "x")
		_ = simtest.QuotaError(t, err, quorumlock.QuotaWaiters)
		_, err = n.Acquire(simtest.Soon(t), "y")
		_ = simtest.QuotaError(t, err, quorumlock.QuotaWaiters)
		_, err = n.TryAcquire(simtest.Soon(t), "x")
		require.ErrorIs(t, err, quorumlock.ErrHeld, "it does not wait")
		require.NoError(t, held.Release(simtest.Soon(t)))
		require.NoError(t, <-answers)
		synctest.Wait()
		require.Equal(t, 1, n.Stats().Quotas[0].Waiters)
		_, err = n.Acquire(simtest.Soon(t), "y")
		require.NoError(t, err, "who is granted waits no more")
		cancel()
		require.ErrorIs(t, <-answers, context.Canceled)
		synctest.Wait()
		require.Zero(t, n.Stats().Quotas[0].Waiters)
		require.Equal(t, 2, n.Stats().Quotas[0].Holds)
		require.Empty(t, probe.Miscounted(n))
	})
}

func TestQuotaOfSeveralNames(t *testing.T) {
	quotas := []quorumlock.Quota{{Prefix: "a", Holds: 3, Waiters: 2}, {Prefix: "b", Rate: 0.001, Burst: 2}}
	simtest.RunWithQuotas(t, quotas, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[2]
		_, err := n.AcquireAll(simtest.Soon(t), []string{"a1", "a2", "a3", "a4"})
		require.Equal(t, 4, simtest.QuotaError(t, err, quorumlock.QuotaHolds).Names)
		require.ErrorContains(t, err, "4 names in one call are never allowed; the limit is 3")
		_, err = n.TryAcquireAll(simtest.Soon(t), []string{"b1", "b2", "b3"})
		require.Equal(t, 3, simtest.QuotaError(t, err, quorumlock.QuotaRate).Names)
		require.ErrorContains(t, err, "3 names in one call are never allowed; the limit is 2")
		_, err = n.AcquireAll(simtest.Soon(t), []string{"a1", "a2", "a3"})
		require.Equal(t, 3, simtest.QuotaError(t, err, quorumlock.QuotaWaiters).Names)
		h, err := n.AcquireAll(simtest.Soon(t), []string{"a1", "b1", "a2", "c"})
		require.NoError(t, err)
		_, err = n.TryAcquireAll(simtest.Soon(t), []string{"a3", "a4"})
		require.ErrorContains(t, err, "quota exceeded: 3 holds")
		_, err = n.AcquireAll(simtest.Soon(t), []string{"b1", "b2"})
		require.Greater(t, simtest.QuotaError(t, err, quorumlock.QuotaRate).RetryAfter, 900*time.Second, "one of two is left")
		require.Empty(t, probe.Miscounted(n))
		require.NoError(t, h.Release(simtest.Soon(t)))
		require.Empty(t, probe.Miscounted(n))
		require.Zero(t, n.Stats().Quotas[0].Holds)
	})
}

// Whatever becomes of a claim, its quota learns of it: at every moment as many are
// counted as there are, and at the end there are none.
func TestQuotasCountWhatThereIs(t *testing.T) {
	for _, groups := range []int{3, 1}[:testenv.Sized(t, 2, 1)] {
		t.Run(fmt.Sprint(groups, " groups"), func(t *testing.T) { quotasCount(t, groups) })
	}
}

func quotasCount(t *testing.T, groups int) {
	synctest.Test(t, func(t *testing.T) {
		seed := testenv.Seed(t)
		s := simtest.NewLog(seed, 3)
		s.Faults = simlog.Faults{Drop: 0.1, Duplicate: 0.1, Snapshot: 0.8, Delay: 50 * time.Millisecond}
		nodes := make(map[uint64]*quorumlock.Node)
		for _, id := range s.IDs() {
			o := s.Options(id)
			o.Groups = groups
			o.Quotas = []quorumlock.Quota{{Holds: 30, Waiters: 25}, {Prefix: "x", Rate: 20, Holds: 12}, {PerSession: true, Holds: 14, Waiters: 9},
				{Prefix: "xy", PerSession: true, Holds: 2}}
			nodes[id] = s.Open(t, o)
		}
		n := nodes[1]
		require.NoError(t, n.Ready(t.Context()))
		var done int
		var used sync.Map // the sessions of all holds
		finished := make(chan error)
		const callers = 80
		for i := range callers {
			rng := rand.New(rand.NewPCG(seed, uint64(i)))
			on := n
			if i%4 == 0 {
				on = nodes[2] // so that the log goes on without the first
			}
			go func() { finished <- quotaCaller(on, rng, 40, func(s *quorumlock.Session) { used.Store(s, on) }) }()
		}
		for i := 0; done < callers; i++ {
			select {
			case err := <-finished:
				require.NoError(t, err)
				done++
			default:
				require.Empty(t, probe.Miscounted(n))
				switch i % 40 {
				case 2, 6, 10, 14:
					s.Pause(1, true) // what it asked for is done, and a snapshot hides how
				case 3, 7, 11, 15, 20 + i/40%19:
					s.Heal()
				case 17:
					s.Cut(1) // for longer and longer, until sessions are lost
				case 39:
					s.MoveLeader()
				}
				simtest.Elapse(300 * time.Millisecond)
			}
		}
		s.Heal()
		for session, on := range used.Range {
			if session := session.(*quorumlock.Session); on == n && session.Err() == nil {
				require.NoError(t, session.Close(simtest.Soon(t))) // the node's own has what was not released
			}
		}
		simtest.Elapse(time.Minute)
		require.Zero(t, n.Status().Holds+n.Status().Waits)
		require.Empty(t, probe.Miscounted(n))
		for _, use := range n.Stats().Quotas {
			require.Zero(t, use.Holds+use.Waiters)
			refused := uint64(0)
			for _, k := range use.Refusals {
				refused += k
			}
			require.NotZero(t, refused, "nothing was ever refused for %+v", use.Quota)
		}
		for _, n := range nodes {
			require.NoError(t, n.Close())
		}
	})
}

// quotaCaller makes calls of all kinds on a session of its own or the node's.
func quotaCaller(n *quorumlock.Node, rng *rand.Rand, calls int, granted func(*quorumlock.Session)) error {
	ctx := context.Background()
	open := func() (s *quorumlock.Session, err error) {
		for {
			if s, err = n.OpenSession(ctx, quorumlock.TTL(5*time.Second)); !errors.Is(err, quorumlock.ErrSessionExpired) {
				return s, err
			}
		}
	}
	s, err := open()
	if err != nil {
		return err
	}
	for range calls {
		short, cancel := context.WithTimeout(ctx, time.Duration(rng.IntN(3000))*time.Millisecond)
		names := []string{"x", "xy", "xyz", "z"}
		rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		var h *quorumlock.Hold
		switch rng.IntN(6) {
		case 0:
			h, err = n.AcquireAll(short, names[:1+rng.IntN(3)])
		case 1:
			h, err = s.TryAcquireAll(short, names[:1+rng.IntN(3)])
		case 2:
			h, err = s.Acquire(short, names[0], quorumlock.MinHold(time.Second))
		case 3:
			h, err = n.Acquire(short, names[0], quorumlock.MaxHold(time.Second))
		case 4:
			h, err = n.TryAcquire(short, names[0], quorumlock.Shared())
		default:
			h, err = s.Acquire(short, names[0])
		}
		if err == nil {
			granted(h.Session())
		}
		simtest.Elapse(time.Duration(rng.IntN(600)) * time.Millisecond)
		switch {
		case err != nil:
		case rng.IntN(8) == 0:
			_ = n.Admin().ForceRelease(short, h.Name(), h.TokenFor(h.Name()), quorumlock.Audit{By: "somebody", Reason: "test"})
		case rng.IntN(8) > 0:
			_ = h.Release(short)
		}
		cancel()
		if s.Err() != nil || rng.IntN(12) == 0 {
			_ = s.Close(ctx)
			if s, err = open(); err != nil {
				return err
			}
		}
	}
	return s.Close(ctx)
}
