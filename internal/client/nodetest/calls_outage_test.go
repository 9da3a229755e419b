package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// started makes a call in the background, and returns a function that waits for its error.
func started(t *testing.T, call func(ctx context.Context) error) (wait func() error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	done := make(chan error, 1)
	go func() {
		defer cancel()
		done <- call(ctx)
	}()
	synctest.Wait()
	return func() error { return <-done }
}

// startedClaim is started for ClaimTime.
func startedClaim(t *testing.T, n *quorumlock.Node, job string, planned time.Time) (wait func() (bool, error)) {
	var won bool
	ended := started(t, func(ctx context.Context) (err error) {
		won, err = n.ClaimTime(ctx, job, planned)
		return err
	})
	return func() (bool, error) { err := ended(); return won, err }
}

// outlastClients keeps the clients from all replicas until the cluster has forgotten them.
func outlastClients(l *simtest.Links) {
	l.Cut()
	l.Way.SetFaults(lab.Faults{})
	simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
	l.Cut(1, 2, 3, 4, 5)
}

func TestCallsOutlastAForgottenClient(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c, replica, planned := client(), l.Node(1), time.Now()
		hold := simtest.Acquired(t, replica, "held")
		claim := func(job string) {
			won, err := replica.ClaimTime(simtest.Soon(t), job, planned)
			require.NoError(t, err)
			require.True(t, won)
		}
		claim("obsolete")
		require.NoError(t, c.Ready(simtest.Soon(t))) // until then it sends nothing
		l.Cut()
		forget := started(t, func(ctx context.Context) error { return c.Admin().ForgetJob(ctx, "obsolete") })
		free, taken := startedClaim(t, c, "free", planned), startedClaim(t, c, "taken", planned)
		yield := started(t, func(ctx context.Context) error {
			return c.Admin().RequestYield(ctx, "held", quorumlock.Audit{By: "test", Reason: "test"})
		})
		var rivals []func() (bool, error)
		for range 20 { // more than a window of batches, so some calls are never sent
			rivals = append(rivals, startedClaim(t, c, "contested", planned))
		}
		unsent := started(t, func(ctx context.Context) error { return c.Admin().ForgetJob(ctx, "unknown") })
		claim("taken")
		outlastClients(l)

		won, err := free()
		require.NoError(t, err)
		require.True(t, won)
		won, err = taken()
		require.NoError(t, err)
		require.False(t, won)
		winners := 0
		for _, rival := range rivals {
			won, err := rival()
			require.NoError(t, err)
			if won {
				winners++
			}
		}
		require.Equal(t, 1, winners)
		require.NoError(t, yield())
		synctest.Wait()
		require.Len(t, hold.YieldRequests(), 1)
		require.ErrorIs(t, unsent(), quorumlock.ErrNotHeld)
		require.ErrorIs(t, forget(), quorumlock.ErrNoQuorum, "it was sent, and a second one could forget a later claim")
		won, err = replica.ClaimTime(simtest.Soon(t), "obsolete", planned)
		require.NoError(t, err)
		require.False(t, won)
	})
}

// The register names the forgotten client, but not which of its calls won. So no call may take that for a yes.
func TestClaimOfAForgottenClientWinsAtMostOnce(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c, planned := client(), time.Now()
		won, err := c.ClaimTime(simtest.Soon(t), "answered", planned)
		require.NoError(t, err)
		require.True(t, won)
		l.Way.SetFaults(lab.Faults{Drop: [2]bool{false, true}})
		second, unanswered := startedClaim(t, c, "answered", planned), startedClaim(t, c, "unanswered", planned)
		simtest.Elapse(quorumlock.DefaultElectionTimeout / 2)
		jobs, err := l.Node(1).Jobs(simtest.Soon(t), "unanswered")
		require.NoError(t, err)
		require.Len(t, jobs, 1)
		outlastClients(l)

		won, _ = second()
		require.False(t, won, "the tick runs twice")
		won, err = unanswered()
		require.False(t, won)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum, "nobody runs the tick, and the caller is told")
	})
}

func TestWinnerReconnectsAfterALaterClaim(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		winner, loser, planned := client(), client(), time.Now()
		require.NoError(t, winner.Ready(simtest.Soon(t)))
		require.NoError(t, loser.Ready(simtest.Soon(t)))
		l.Way.SetFaults(lab.Faults{Drop: [2]bool{false, true}})
		unanswered := func(n *quorumlock.Node, run time.Duration) func() (bool, error) {
			defer simtest.Elapse(quorumlock.DefaultElectionTimeout / 10)
			return startedClaim(t, n, "job", planned.Add(run*time.Millisecond))
		}
		// The two clients use the same call numbers.
		calls := []func() (bool, error){unanswered(winner, 0), unanswered(loser, 0), unanswered(winner, 1), unanswered(loser, 1)}
		won, err := l.Node(1).ClaimTime(simtest.Soon(t), "job", planned.Add(time.Second))
		require.NoError(t, err)
		require.True(t, won)
		l.Cut()
		l.Way.SetFaults(lab.Faults{})
		l.Cut(1, 2, 3, 4, 5)

		var results []bool
		for _, wait := range calls {
			won, err := wait()
			require.NoError(t, err)
			results = append(results, won)
		}
		require.Equal(t, []bool{true, false, true, false}, results)
	})
}

// A new cluster knows nothing of the ticks that were run under the former one.
func TestClaimIsNotRepeatedInAnotherCluster(t *testing.T) {
	simtest.RunWithAddressBook(t, "that takes its place", func(t *testing.T, b *simtest.AddressBook) {
		former, next := b.Cluster(nil), b.Cluster(nil)
		b.Lead(replicasOf(former)...)
		c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, b.Way.Dial)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		require.NoError(t, c.Ready(simtest.Soon(t)))
		b.Lead()
		planned := time.Now()
		pending := startedClaim(t, c, "job", planned)
		won, err := former[1].ClaimTime(simtest.Soon(t), "job", planned)
		require.NoError(t, err)
		require.True(t, won)
		b.Lead(replicasOf(next)...)
		won, err = pending()
		require.False(t, won, "the tick runs twice")
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		won, err = c.ClaimTime(simtest.Soon(t), "job", time.Now().Add(time.Second))
		require.NoError(t, err)
		require.True(t, won)
	})
}

// A slot loses its table with its owner, and with it the client through which a replica forces fast locks.
func TestForceOutlastsTheOwnerOfASlot(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		const name = "fast/forced"
		require.NoError(s.T, s.Hold(name).Release(s.Ctx))
		synctest.Wait() // until all replicas know the owner of the slot
		holder, owner := s.HoldFast(name)
		require.NotZero(s.T, owner)
		n := s.Nodes[holder]
		info, err := n.Describe(simtest.Soon(s.T), name)
		require.NoError(s.T, err)
		s.Sim.Cut(owner)
		require.NoError(s.T, s.Nodes[owner].Close())
		err = n.Admin().ForceRelease(simtest.Soon(s.T), name, info.Holders[0].Token, quorumlock.Audit{By: "test", Reason: "test"})
		require.ErrorIs(s.T, err, quorumlock.ErrNotHeld)
	})
}

// The cluster still has its quorum, so the error must point to the slot's owner.
func TestFastAcquireNamesItsDeadOwner(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		const name = "fast/orphaned"
		require.NoError(s.T, s.Hold(name).Release(s.Ctx))
		synctest.Wait() // until all replicas know the owner of the slot
		holder, owner := s.HoldFast(name)
		require.NotZero(s.T, owner)
		require.NoError(s.T, s.Nodes[owner].Close())
		ctx, cancel := context.WithTimeout(s.Ctx, 1500*time.Millisecond) // before another replica takes the slot over
		defer cancel()
		_, err := s.Nodes[holder].TryAcquire(ctx, name)
		require.ErrorIs(s.T, err, quorumlock.ErrNoQuorum)
		require.ErrorContains(s.T, err, "the replica that serves this fast name does not answer")
	})
}

func TestDelayedClaimBlamesNoClock(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s.Cut(2)
		delayed := startedClaim(t, nodes[2], "job", time.Now())
		simtest.Elapse(2 * time.Second)
		won, err := nodes[1].ClaimTime(simtest.Soon(t), "job", time.Now().Add(quorumlock.MaxTickAhead))
		require.NoError(t, err)
		require.True(t, won)
		s.Heal()
		won, err = delayed()
		require.NoError(t, err)
		require.False(t, won)
	})
}

// A replica that retires closes its links, while the cluster keeps its quorum.
func TestReplacingALinkIsNoOutage(t *testing.T) {
	const short = 20 * time.Millisecond
	all := []uint64{1, 2, 3, 4, 5}
	for name, tt := range map[string]struct {
		reachable      []uint64
		wait, deadline time.Duration
		isOutage       bool
	}{
		"the handshake has just begun": {all, time.Millisecond, short, false},
		"the handshake takes long":     {all, quorumlock.DefaultElectionTimeout, short, true},
		"the call takes long":          {all, time.Millisecond, 3 * quorumlock.DefaultElectionTimeout / 2, true},
		"the replicas refuse":          {nil, quorumlock.DefaultElectionTimeout / 2, short, true},
	} {
		for _, lock := range []string{"job", "fast/job"} {
			t.Run(name+"/"+lock, func(t *testing.T) {
				simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
					c := client()
					simtest.Acquired(t, c, lock)
					simtest.Elapse(time.Minute)
					l.Way.SetFaults(lab.Faults{Hold: [2]bool{true, true}})
					l.Cut(tt.reachable...)
					simtest.Elapse(tt.wait)
					_, err := c.Acquire(testenv.Within(t, tt.deadline), lock)
					require.ErrorIs(t, err, context.DeadlineExceeded)
					require.Equal(t, tt.isOutage, errors.Is(err, quorumlock.ErrNoQuorum), err)
				})
			})
		}
	}
}

// While the leadership is transferred, the client's replica knows no leader.
func TestBriefLackOfALeaderIsNoOutage(t *testing.T) {
	for wait, isOutage := range map[time.Duration]bool{time.Millisecond: false, quorumlock.DefaultElectionTimeout: true} {
		t.Run(wait.String(), func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, _ *simtest.Links, client func() *quorumlock.Node) {
				c := client()
				require.NoError(t, c.Ready(simtest.Soon(t)))
				simtest.Elapse(time.Minute)
				s.Cut(3, 4, 5)
				m := door.Core(c).SessionManager()
				m.Mu.Lock()
				for _, g := range m.Groups() { // the simulated log announces no election
					_, term := g.LeaderLocked()
					g.SetLeaderLocked(0, term+1)
				}
				m.Mu.Unlock()
				simtest.Elapse(wait)
				_, err := c.Acquire(testenv.Within(t, 20*time.Millisecond), "job")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Equal(t, isOutage, errors.Is(err, quorumlock.ErrNoQuorum), err)
			})
		})
	}
}
