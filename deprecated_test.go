package quorumlock_test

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

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Each mistake matches ErrInvalid and its former sentinels, and none of the others.
func TestDeprecatedSentinels(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, n := simtest.Soon(t), nodes[1]
		errOf := func(_ *quorumlock.Hold, err error) error { return err }
		matches := func(err error, want ...error) {
			t.Helper()
			require.ErrorIs(t, err, quorumlock.ErrInvalid)
			for _, sentinel := range []error{quorumlock.ErrName, quorumlock.ErrNameTwice, quorumlock.ErrTooManyNames, quorumlock.ErrDuration, quorumlock.ErrReason, quorumlock.ErrValue, quorumlock.ErrNilContext, quorumlock.ErrPermits} {
				require.Equal(t, slices.Contains(want, sentinel), errors.Is(err, sentinel), "%v: %v", err, sentinel)
			}
		}
		var nilCtx context.Context
		matches(errOf(n.Acquire(nilCtx, "a")), quorumlock.ErrNilContext)
		matches(errOf(n.Acquire(ctx, "")), quorumlock.ErrName)
		matches(errOf(n.AcquireAll(ctx, nil)), quorumlock.ErrName)
		matches(errOf(n.AcquireAll(ctx, []string{"a", "\xff twice"})), quorumlock.ErrName)
		matches(errOf(n.AcquireAll(ctx, []string{"a", "a"})), quorumlock.ErrName, quorumlock.ErrNameTwice)
		matches(errOf(n.AcquireAll(ctx, make([]string, quorumlock.MaxNames+1))), quorumlock.ErrName, quorumlock.ErrTooManyNames)
		for _, opt := range []quorumlock.AcquireOption{quorumlock.MaxHold(-1), quorumlock.MinHold(1), quorumlock.LockDelay(-1)} {
			matches(errOf(n.Acquire(ctx, "a", opt)), quorumlock.ErrDuration)
		}
		matches(errOf(n.Acquire(ctx, "a", quorumlock.Value("\xff"))), quorumlock.ErrValue)
		matches(n.RequestYield(ctx, "a", "", "stuck"), quorumlock.ErrReason)
		matches(n.RequestYield(ctx, "a", "ops", ""), quorumlock.ErrReason)
		matches(n.Resize(ctx, "a", 0), quorumlock.ErrPermits)
		matches(n.Resize(ctx, "", 1), quorumlock.ErrName)
		matches(n.Admin().Resize(ctx, "a", 0))
		matches(n.Do(ctx, "a", nil))
	})
}

func TestDeprecatedOptions(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, n := simtest.Soon(t), nodes[1]
		session, err := n.OpenSession(ctx, quorumlock.WithOwner("worker"), quorumlock.WithTTL(time.Minute), quorumlock.Remote())
		require.NoError(t, err)
		hold, err := session.Acquire(ctx, "a", quorumlock.Share(), quorumlock.LockDelay(time.Hour))
		require.NoError(t, err)
		live, err := n.Sessions(ctx)
		require.NoError(t, err)
		require.True(t, slices.ContainsFunc(live, func(s quorumlock.SessionInfo) bool { return s.Owner == "worker" && s.TTL == time.Minute }))
		var held *quorumlock.HeldError
		_, err = n.TryAcquire(ctx, "a")
		require.ErrorAs(t, err, &held)
		require.Equal(t, quorumlock.ModeShared, held.Mode)
		_, err = n.Acquire(ctx, "a", quorumlock.MaxWaiters(0))
		require.ErrorIs(t, err, quorumlock.ErrQueueFull)

		require.ErrorIs(t, hold.Upgrade(ctx), quorumlock.ErrUpgrade)
		require.ErrorIs(t, hold.Upgrade(ctx), quorumlock.ErrMode)
		require.NoError(t, session.Close(ctx))
		require.ErrorIs(t, hold.Upgrade(ctx), quorumlock.ErrSessionClosed)
		_, err = n.TryAcquire(ctx, "a")
		require.ErrorAs(t, err, &held)
		require.True(t, held.Delayed, "closing a remote session loses its holds")
	})
}

func TestDeprecatedAdminCalls(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, n, audit := simtest.Soon(t), nodes[1], quorumlock.Audit{By: "ops", Reason: "stuck"}
		require.Equal(t, []error{nil}, n.Quorum(ctx))
		first, err := nodes[2].Acquire(ctx, "pool", quorumlock.Limit(1))
		require.NoError(t, err)
		requests := first.YieldRequests()
		require.NoError(t, n.RequestYield(ctx, "pool", "ops", "stuck"))
		require.Equal(t, audit, (<-requests).Audit)
		require.NoError(t, n.Resize(ctx, "pool", 2))
		second, err := nodes[3].TryAcquire(ctx, "pool", quorumlock.Limit(2))
		require.NoError(t, err)

		var backup bytes.Buffer
		require.NoError(t, n.Backup(ctx, &backup))
		_, err = quorumlock.InspectBackup(&backup)
		require.NoError(t, err)

		require.NoError(t, n.ForceRelease(ctx, "pool", first.Token(), "ops", "stuck"))
		info, err := n.Describe(ctx, "pool")
		require.NoError(t, err)
		require.Equal(t, quorumlock.Counted, info.Mode)
		require.Len(t, info.Holders, 1)
		require.NoError(t, n.ForceClose(ctx, info.Holders[0].Session, "ops", "stuck"))
		synctest.Wait()
		for _, hold := range []*quorumlock.Hold{first, second} {
			var revoked *quorumlock.RevokedError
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
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, n := simtest.Soon(t), nodes[1]
		require.NoError(t, n.TransferLeadership(ctx, 2))
		require.ErrorIs(t, n.TransferLeadership(ctx, 2, 99), quorumlock.ErrGroups)
		members, err := n.Members(ctx)
		require.NoError(t, err)
		require.Len(t, members, 5)
		for _, m := range members {
			require.Equal(t, m.ID == 2, m.Leader, "replica %d", m.ID)
		}

		var steps []string
		progress := quorumlock.OnProgress(func(id uint64, step quorumlock.Step) {
			if step != quorumlock.StepStarted { // a replica that catches up at once skips it
				steps = append(steps, fmt.Sprintf("%d %s", id, step))
			}
			if id == 7 && step == quorumlock.StepAdded {
				nodes[7] = s.Joins(t, 7, func(*quorumlock.Options) {})
			}
		})
		require.ErrorIs(t, n.AddReplica(ctx, 0, "sim:6", progress), quorumlock.ErrMember)
		require.ErrorIs(t, n.RemoveReplica(ctx, 6, progress), quorumlock.ErrNotMember)
		require.NoError(t, n.AddReplica(ctx, 6, "sim:6", progress))
		require.NoError(t, n.RemoveReplica(ctx, 6, progress))
		require.NoError(t, n.RemoveReplica(ctx, 6, nil, quorumlock.OnProgress(nil)))
		s.Cut(5)
		require.NoError(t, n.ReplaceReplica(ctx, 5, 7, "sim:7", progress))
		require.Equal(t, []string{"6 added", "6 removed", "5 removed", "7 added", "7 has vote"}, steps)
	})
}

func TestDeprecatedLockerExcludes(t *testing.T) {
	for _, name := range []string{"job", quorumlock.FastPrefix + "job"} {
		simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
			var inside, overlaps atomic.Int32
			var workers sync.WaitGroup
			for _, n := range nodes {
				shared := n.Locker(name, nil)
				for _, l := range []sync.Locker{shared, shared, n.Locker(name, nil)} {
					workers.Go(func() {
						for range 5 {
							l.Lock()
							overlaps.Add(inside.Add(1) - 1)
							simtest.Elapse(time.Millisecond)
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
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.ErrorIs(t, panicOf(nodes[1].Locker("", nil).Lock), quorumlock.ErrName)
		l := nodes[1].Locker("job", nil)
		require.ErrorContains(t, panicOf(l.Unlock), "not locked")

		// Lock outlasts the loss of its session.
		other, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		locked := make(chan error, 1)
		go func() { locked <- panicOf(l.Lock) }()
		synctest.Wait()
		s.Cut(1)
		simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
		require.NoError(t, other.Release(simtest.Soon(t)))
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
		require.ErrorIs(t, lost, quorumlock.ErrLost)
		require.ErrorIs(t, panicOf(l.Unlock), quorumlock.ErrLost)
		for range 2 { // a panic does not leave it locked
			require.ErrorIs(t, panicOf(l.Lock), quorumlock.ErrClosed)
		}
	})
}
