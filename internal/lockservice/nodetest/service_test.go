package lockservice_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// Each call goes to another replica, and finds what the others left.
func TestHostedSessionGoesOnAnywhere(t *testing.T) {
	for _, groups := range []int{1, 3} {
		simtest.RunHosting(t, groups, func(t *testing.T, s *simtest.Sim, at func(uint64) simtest.Caller) {
			ctx := simtest.Soon(t)
			id, lease, err := at(1).Open(ctx, "worker.py", 10*time.Second)
			require.NoError(t, err)
			require.Equal(t, sessions.Trust(10*time.Second), lease)
			g, err := at(2).Acquire(ctx, id, "a", 0, simtest.Plain)
			require.NoError(t, err)
			again, err := at(3).Acquire(ctx, id, "a", 0, simtest.Plain)
			require.NoError(t, err)
			require.Equal(t, g.Token, again.Token)

			other, _, err := at(4).Open(ctx, "other", 10*time.Second)
			require.NoError(t, err)
			_, err = at(5).Acquire(ctx, other, "a", 0, simtest.Plain)
			var held *quorumlock.HeldError
			require.ErrorAs(t, err, &held)
			require.Equal(t, "worker.py", held.Holders[0].Owner)
			_, err = at(5).Acquire(ctx, other, "a", time.Second, simtest.Plain)
			require.ErrorAs(t, err, &held)
			require.Zero(t, held.Ahead, "its own wait is over")
			_, err = at(5).Acquire(ctx, other, "a", 0, []quorumlock.AcquireOption{quorumlock.Shared()})
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			_, err = at(5).Acquire(ctx, id, "a", 0, []quorumlock.AcquireOption{quorumlock.Shared()})
			require.ErrorIs(t, err, quorumlock.ErrMode)

			for range 10 { // for longer than the TTL
				simtest.Elapse(2 * time.Second)
				lease, _, err = at(2).Renew(ctx, id)
				require.NoError(t, err)
				require.GreaterOrEqual(t, lease, sessions.Trust(10*time.Second))
				_, _, err = at(3).Renew(ctx, other)
				require.NoError(t, err)
			}
			require.ErrorIs(t, at(1).Release(ctx, id, "a", g.Token+1), quorumlock.ErrNotHeld)
			require.NoError(t, at(1).Release(ctx, id, "a", g.Token))
			require.ErrorIs(t, at(2).Release(ctx, id, "a", g.Token), quorumlock.ErrNotHeld)
			_, err = at(5).Acquire(ctx, other, "a", 0, simtest.Plain)
			require.NoError(t, err)
			require.NoError(t, at(1).Close(ctx, other))
			for range 2 {
				_, err = at(2).Acquire(ctx, other, "a", 0, simtest.Plain)
				require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
			}
			_, _, err = at(1).Renew(ctx, "nobody's")
			require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
			simtest.Elapse(10 * time.Second) // it expires
			_, _, err = at(4).Renew(ctx, id)
			require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
		})
	}
}

// A wait keeps its place when the replica that serves it dies and the call is repeated, and ends if it is not.
func TestHostedWaitOutlivesItsReplica(t *testing.T) {
	simtest.RunHosting(t, 1, func(t *testing.T, s *simtest.Sim, at func(uint64) simtest.Caller) {
		ctx := simtest.Soon(t)
		open := func() string {
			id, _, err := at(1).Open(ctx, "", 10*time.Second)
			require.NoError(t, err)
			return id
		}
		holder, first, second, gone := open(), open(), open(), open()
		h, err := at(1).Acquire(ctx, holder, "a", 0, simtest.Plain)
		require.NoError(t, err)
		order := make(chan string, 3)
		var calls sync.WaitGroup
		wait := func(on uint64, id, what string) {
			calls.Go(func() {
				g, err := at(on).Acquire(ctx, id, "a", time.Minute, simtest.Plain)
				if err != nil {
					t.Errorf("%s: %v", what, err)
					return
				}
				order <- what
				if err := at(4).Release(ctx, id, "a", g.Token); err != nil {
					t.Errorf("%s: %v", what, err)
				}
			})
			simtest.Elapse(time.Millisecond)
		}
		lost, lose := context.WithCancel(ctx)
		for _, id := range []string{gone, first} {
			calls.Go(func() { _, _ = at(2).Acquire(lost, id, "a", time.Minute, simtest.Plain) })
			simtest.Elapse(time.Millisecond)
		}
		s.Cut(2) // it says nothing more
		lose()
		wait(3, second, "second")
		wait(4, first, "first")
		for range 6 {
			simtest.Elapse(2 * time.Second)
			for _, id := range []string{holder, gone} {
				_, _, err = at(3).Renew(ctx, id)
				require.NoError(t, err)
			}
		}
		info, err := at(3).Node.Describe(ctx, "a")
		require.NoError(t, err)
		require.Len(t, info.Waiters, 2, "one was not repeated")
		require.NoError(t, at(3).Release(ctx, holder, "a", h.Token))
		calls.Wait()
		require.Equal(t, "first", <-order)
		require.Equal(t, "second", <-order)
		s.Heal()
	})
}

// A caller that hangs up and releases its claim leaves nothing, wherever its call was.
func TestHostedCallerThatGivesUpLeavesNothing(t *testing.T) {
	simtest.RunHosting(t, 1, func(t *testing.T, s *simtest.Sim, at func(uint64) simtest.Caller) {
		ctx := simtest.Soon(t)
		id, _, err := at(1).Open(ctx, "", 10*time.Second)
		require.NoError(t, err)
		s.Alter(func() { s.Faults.Delay = 20 * time.Millisecond })
		for after := range 60 {
			short, cancel := context.WithTimeout(ctx, time.Duration(after)*time.Millisecond)
			_, err := at(uint64(1+after%5)).Acquire(short, id, "a", time.Minute, simtest.Plain)
			cancel()
			if released := at(1).Release(ctx, id, "a", 0); err == nil {
				require.NoError(t, released)
			}
			simtest.Elapse(200 * time.Millisecond)
			info, err := at(2).Node.Describe(ctx, "a")
			require.NoError(t, err)
			require.Empty(t, info.Holders, "after %d ms", after)
			if after%20 == 0 {
				_, _, err = at(1).Renew(ctx, id)
				require.NoError(t, err)
			}
		}
	})
}

// The lease of a caller that has waited counts from before it asked, and is over before anybody else has the lock.
func TestHostedLeaseEndsBeforeTheNextGrant(t *testing.T) {
	simtest.RunHosting(t, 1, func(t *testing.T, s *simtest.Sim, at func(uint64) simtest.Caller) {
		ctx := simtest.Soon(t)
		const ttl = 10 * time.Second
		open := func() string {
			id, _, err := at(1).Open(ctx, "", ttl)
			require.NoError(t, err)
			return id
		}
		first, second, third := open(), open(), open()
		_, err := at(2).Acquire(ctx, first, "a", 0, simtest.Plain)
		require.NoError(t, err)
		var calls sync.WaitGroup
		defer calls.Wait()
		asked := time.Now()
		granted := make(chan time.Time)
		calls.Go(func() {
			simtest.Elapse(time.Second)
			_, err := at(4).Acquire(ctx, third, "a", time.Minute, simtest.Plain)
			granted <- time.Now()
			if err != nil || at(4).Close(ctx, third) != nil {
				t.Errorf("third: %v", err)
			}
		})
		g, err := at(3).Acquire(ctx, second, "a", time.Minute, simtest.Plain) // once the first one has expired
		require.NoError(t, err)
		waited := time.Since(asked)
		require.Greater(t, waited, sessions.Trust(ttl))
		over := asked.Add(g.Lease)
		require.Less(t, g.Lease, waited+sessions.Trust(ttl))
		require.Greater(t, time.Until(over), ttl/4, "enough is left of it")
		require.True(t, over.Before(<-granted))
	})
}

// With several groups, each lease counts for all that the caller holds: also that of a lock in another group, and that of a
// call that has waited for long.
func TestHostedLeaseIsOfAllGroups(t *testing.T) {
	simtest.RunHosting(t, 3, func(t *testing.T, _ *simtest.Sim, at func(uint64) simtest.Caller) {
		ctx := simtest.Soon(t)
		n := at(1).Node
		names := []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b"), simtest.NameIn(n, 2, "c")}
		own, _, err := at(1).Open(ctx, "", 10*time.Second)
		require.NoError(t, err)
		other, _, err := at(2).Open(ctx, "", 10*time.Second)
		require.NoError(t, err)
		_, err = at(1).Acquire(ctx, own, names[0], 0, simtest.Plain)
		require.NoError(t, err)
		busy, err := at(2).Acquire(ctx, other, names[1], 0, simtest.Plain)
		require.NoError(t, err)
		released := make(chan error)
		go func() {
			for range 10 {
				simtest.Elapse(2 * time.Second)
				_, _, _ = at(2).Renew(ctx, other)
			}
			released <- at(2).Release(ctx, other, names[1], busy.Token)
		}()
		_, err = at(3).Acquire(ctx, own, names[1], time.Minute, simtest.Plain)
		require.NoError(t, <-released)
		require.NoError(t, err)
		_, _, err = at(4).Renew(ctx, own)
		require.NoError(t, err, "the session was renewed while the call waited")

		simtest.Elapse(2400 * time.Millisecond) // not yet a quarter of the TTL
		asked := time.Now()
		g, err := at(5).Acquire(ctx, own, names[2], 0, simtest.Plain)
		require.NoError(t, err)
		next, err := n.Acquire(ctx, names[0])
		require.NoError(t, err)
		require.Greater(t, time.Since(asked), g.Lease, "the caller still relied on it")
		require.NoError(t, next.Release(ctx))
	})
}

// A session whose caller did not wait for it is not left open, in no group.
func TestHostedSessionThatNobodyWaitsForIsClosed(t *testing.T) {
	simtest.RunHosting(t, 2, func(t *testing.T, s *simtest.Sim, at func(uint64) simtest.Caller) {
		s.Alter(func() { s.Faults.Delay = 20 * time.Millisecond })
		opened := 0
		for after := range 80 {
			short, cancel := context.WithTimeout(simtest.Soon(t), time.Duration(after)*time.Millisecond)
			id, _, err := at(1).Open(short, "", time.Hour)
			cancel()
			if err == nil {
				opened++
				require.NoError(t, at(2).Close(simtest.Soon(t), id))
			}
		}
		require.Less(t, opened, 80)
		simtest.Elapse(time.Second)
		n := at(1).Node
		live, err := n.Sessions(simtest.Soon(t))
		require.NoError(t, err)
		require.Empty(t, live)
		require.Zero(t, n.Stats().Hosted)
	})
}

// A new cluster has the lock service as soon as it is ready.
func TestHostedSessionOfANewCluster(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.Equal(t, wire.FloorVersion, nodes[1].Status().Level)
		_, _, err := simtest.ServiceCaller(nodes[1], &link.Caller{MaxClients: 1000}).Open(simtest.Soon(t), "worker", 0)
		require.NoError(t, err)
	})
}
