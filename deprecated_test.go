package quorumlock

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// Each mistake matches ErrInvalid and its former sentinels, and none of the others.
func TestDeprecatedSentinels(t *testing.T) {
	inSim(t, func(t *testing.T, _ *sim, nodes map[uint64]*Node) {
		ctx, n := soon(t), nodes[1]
		errOf := func(_ *Hold, err error) error { return err }
		matches := func(err error, want ...error) {
			t.Helper()
			require.ErrorIs(t, err, ErrInvalid)
			for _, sentinel := range []error{ErrName, ErrNameTwice, ErrTooManyNames, ErrDuration, ErrReason, ErrValue, ErrNilContext, ErrPermits} {
				require.Equal(t, slices.Contains(want, sentinel), errors.Is(err, sentinel), "%v: %v", err, sentinel)
			}
		}
		var nilCtx context.Context
		matches(errOf(n.Acquire(nilCtx, "a")), ErrNilContext)
		matches(errOf(n.Acquire(ctx, "")), ErrName)
		matches(errOf(n.AcquireAll(ctx, nil)), ErrName)
		matches(errOf(n.AcquireAll(ctx, []string{"a", "\xff twice"})), ErrName)
		matches(errOf(n.AcquireAll(ctx, []string{"a", "a"})), ErrName, ErrNameTwice)
		matches(errOf(n.AcquireAll(ctx, make([]string, MaxNames+1))), ErrName, ErrTooManyNames)
		for _, opt := range []AcquireOption{MaxHold(-1), MinHold(1), LockDelay(-1)} {
			matches(errOf(n.Acquire(ctx, "a", opt)), ErrDuration)
		}
		matches(errOf(n.Acquire(ctx, "a", Value("\xff"))), ErrValue)
		matches(n.RequestYield(ctx, "a", "", "stuck"), ErrReason)
		matches(n.RequestYield(ctx, "a", "ops", ""), ErrReason)
		matches(n.Resize(ctx, "a", 0), ErrPermits)
		matches(n.Resize(ctx, "", 1), ErrName)
		matches(n.Admin().Resize(ctx, "a", 0))
		matches(n.Do(ctx, "a", nil))
	})
}

func TestDeprecatedOptions(t *testing.T) {
	inSim(t, func(t *testing.T, _ *sim, nodes map[uint64]*Node) {
		ctx, n := soon(t), nodes[1]
		session, err := n.OpenSession(ctx, WithOwner("worker"), WithTTL(time.Minute), Remote())
		require.NoError(t, err)
		hold, err := session.Acquire(ctx, "a", Share(), LockDelay(time.Hour))
		require.NoError(t, err)
		live, err := n.Sessions(ctx)
		require.NoError(t, err)
		require.True(t, slices.ContainsFunc(live, func(s SessionInfo) bool { return s.Owner == "worker" && s.TTL == time.Minute }))
		var held *HeldError
		_, err = n.TryAcquire(ctx, "a")
		require.ErrorAs(t, err, &held)
		require.Equal(t, ModeShared, held.Mode)
		_, err = n.Acquire(ctx, "a", MaxWaiters(0))
		require.ErrorIs(t, err, ErrQueueFull)

		require.ErrorIs(t, hold.Upgrade(ctx), ErrUpgrade)
		require.ErrorIs(t, hold.Upgrade(ctx), ErrMode)
		require.NoError(t, session.Close(ctx))
		require.ErrorIs(t, hold.Upgrade(ctx), ErrSessionClosed)
		_, err = n.TryAcquire(ctx, "a")
		require.ErrorAs(t, err, &held)
		require.True(t, held.Delayed, "closing a remote session loses its holds")
	})
}

func TestDeprecatedAdminCalls(t *testing.T) {
	inSim(t, func(t *testing.T, _ *sim, nodes map[uint64]*Node) {
		ctx, n, audit := soon(t), nodes[1], Audit{By: "ops", Reason: "stuck"}
		require.Equal(t, []error{nil}, n.Quorum(ctx))
		first, err := nodes[2].Acquire(ctx, "pool", Limit(1))
		require.NoError(t, err)
		requests := first.YieldRequests()
		require.NoError(t, n.RequestYield(ctx, "pool", "ops", "stuck"))
		require.Equal(t, audit, (<-requests).Audit)
		require.NoError(t, n.Resize(ctx, "pool", 2))
		second, err := nodes[3].TryAcquire(ctx, "pool", Limit(2))
		require.NoError(t, err)

		var backup bytes.Buffer
		require.NoError(t, n.Backup(ctx, &backup))
		_, err = InspectBackup(&backup)
		require.NoError(t, err)

		require.NoError(t, n.ForceRelease(ctx, "pool", first.Token(), "ops", "stuck"))
		info, err := n.Describe(ctx, "pool")
		require.NoError(t, err)
		require.Equal(t, Counted, info.Mode)
		require.Len(t, info.Holders, 1)
		require.NoError(t, n.ForceClose(ctx, info.Holders[0].Session, "ops", "stuck"))
		synctest.Wait()
		for _, hold := range []*Hold{first, second} {
			var revoked *RevokedError
			require.ErrorAs(t, hold.Err(), &revoked)
			require.Equal(t, audit, revoked.Audit)
		}

		for range 2 {
			claimed, err := n.ClaimTick(ctx, "nightly", 7)
			require.NoError(t, err)
			require.True(t, claimed)
			require.NoError(t, n.ForgetJob(ctx, "nightly"))
		}
	})
}

func TestDeprecatedMembershipChanges(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		ctx, n := soon(t), nodes[1]
		require.NoError(t, n.TransferLeadership(ctx, 2))
		require.ErrorIs(t, n.TransferLeadership(ctx, 2, 99), ErrGroups)
		members, err := n.Members(ctx)
		require.NoError(t, err)
		require.Len(t, members, 5)
		for _, m := range members {
			require.Equal(t, m.ID == 2, m.Leader, "replica %d", m.ID)
		}

		var steps []string
		progress := OnProgress(func(id uint64, step Step) {
			if step != StepStarted { // a replica that catches up at once skips it
				steps = append(steps, fmt.Sprintf("%d %s", id, step))
			}
			if id == 7 && step == StepAdded {
				nodes[7] = s.joins(t, 7, func(*Options) {})
			}
		})
		require.ErrorIs(t, n.AddReplica(ctx, 0, "sim:6", progress), ErrMember)
		require.ErrorIs(t, n.RemoveReplica(ctx, 6, progress), ErrNotMember)
		require.NoError(t, n.AddReplica(ctx, 6, "sim:6", progress))
		require.NoError(t, n.RemoveReplica(ctx, 6, progress))
		require.NoError(t, n.RemoveReplica(ctx, 6, nil, OnProgress(nil)))
		s.Cut(5)
		require.NoError(t, n.ReplaceReplica(ctx, 5, 7, "sim:7", progress))
		require.Equal(t, []string{"6 added", "6 removed", "5 removed", "7 added", "7 has vote"}, steps)
	})
}

func TestDeprecatedLockerExcludes(t *testing.T) {
	for _, name := range []string{"job", FastPrefix + "job"} {
		inSim(t, func(t *testing.T, _ *sim, nodes map[uint64]*Node) {
			var inside, overlaps atomic.Int32
			var workers sync.WaitGroup
			for _, n := range nodes {
				shared := n.Locker(name, nil)
				for _, l := range []sync.Locker{shared, shared, n.Locker(name, nil)} {
					workers.Go(func() {
						for range 5 {
							l.Lock()
							overlaps.Add(inside.Add(1) - 1)
							elapse(time.Millisecond)
							inside.Add(-1)
							l.Unlock()
						}
					})
				}
			}
			workers.Wait()
			require.Zero(t, overlaps.Load(), name)
		})
	}
}

func TestDeprecatedLockerFailures(t *testing.T) {
	panicOf := func(f func()) (err error) {
		defer func() { err, _ = recover().(error) }()
		f()
		return nil
	}
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		require.ErrorIs(t, panicOf(nodes[1].Locker("", nil).Lock), ErrName)
		l := nodes[1].Locker("job", nil)
		require.ErrorContains(t, panicOf(l.Unlock), "not locked")

		// Lock outlasts the loss of its session.
		other, err := nodes[2].Acquire(soon(t), "job")
		require.NoError(t, err)
		locked := make(chan error, 1)
		go func() { locked <- panicOf(l.Lock) }()
		synctest.Wait()
		s.Cut(1)
		elapse(3 * DefaultSessionTTL)
		require.NoError(t, other.Release(soon(t)))
		require.Empty(t, locked)
		s.Heal()
		require.NoError(t, <-locked)

		s.Cut(1)
		before := time.Now()
		l.Unlock()
		require.Zero(t, time.Since(before), "Unlock does not wait for a quorum")
		s.Heal()

		var lost error
		reporting := nodes[1].Locker("other", func(err error) { lost = err })
		reporting.Lock()
		l.Lock()
		require.NoError(t, nodes[1].Close())
		reporting.Unlock()
		require.ErrorIs(t, lost, ErrLost)
		require.ErrorIs(t, panicOf(l.Unlock), ErrLost)
		for range 2 { // a panic does not leave it locked
			require.ErrorIs(t, panicOf(l.Lock), ErrClosed)
		}
	})
}
