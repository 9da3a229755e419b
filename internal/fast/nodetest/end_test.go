package fast_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Calls about other names of the slot renew the session there, and not the lock.
func TestFastHostedLockEndsWithItsLease(t *testing.T) {
	for _, numbered := range []bool{false, true} {
		simtest.RunService(t, 1, func(s *simtest.Service) {
			id, last, kept := s.Session("worker", numbered), uint64(0), "fast/0"
			for i := 1; shard.SlotOf(kept) != shard.SlotOf("fast/job"); i++ {
				kept = fmt.Sprint("fast/", i)
			}
			next := func() uint64 {
				if numbered {
					last++
				}
				return last
			}
			require.NoError(s.T, s.Hold("fast/job").Release(s.Ctx)) // the slot has an owner
			sent, g, number := time.Now(), s.Grant(id, "fast/job", next()), next()
			token, freed := s.Grant(id, kept, number).Token, make(chan time.Duration, 1)
			go func() {
				if _, err := s.Nodes[2].Acquire(s.Ctx, "fast/job"); err == nil {
					freed <- time.Since(sent)
				}
			}()
			for range limits.MinTTLElectionTimeouts {
				simtest.Elapse(quorumlock.DefaultElectionTimeout)
				require.Equal(s.T, token, s.Grant(id, kept, number).Token)
			}
			require.Len(s.T, freed, 1)
			require.GreaterOrEqual(s.T, <-freed, g.Lease*8/7)
		})
	}
}

func TestFastHostedLockEndsWithCloseSession(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		id := s.Session("worker", true)
		s.Grant(id, "fast/job", 1)
		via, owner := s.Bystander("fast/job")
		slot := fast.ProbeSlotAt(probe.Parts(s.Nodes[owner]).SlotOwner, shard.SlotOf("fast/job"))
		require.True(s.T, slot.Pause(s.Ctx))
		short, cancel := context.WithTimeout(s.Ctx, 2*time.Second)
		defer cancel()
		require.ErrorIs(s.T, s.At(via).Close(short, id), context.DeadlineExceeded)
		slot.Resume()
		require.ErrorIs(s.T, s.At(via).Close(s.Ctx, id), quorumlock.ErrSessionExpired)
		require.Empty(s.T, s.Claims("fast/job"))
	})
}

func TestFastLocksAreFreeAfterARestart(t *testing.T) {
	for _, moved := range []bool{false, true} {
		simtest.RunService(t, 1, func(s *simtest.Service) {
			holder, owner := s.HoldFast("fast/job")
			if moved { // the table knows whose the session is
				target := uint64(4)
				if owner == target {
					target = 5
				}
				require.NoError(s.T, fast.ProbeSlotAt(probe.Parts(s.Nodes[owner]).SlotOwner, shard.SlotOf("fast/job")).HandOver(s.Ctx, target))
			}
			require.NoError(s.T, s.Nodes[holder].Close())
			simtest.Elapse(time.Second)
			require.Len(s.T, s.Claims("fast/job"), 1, "Close tells nobody")
			s.Nodes[holder] = s.Open(s.T, s.Options(holder))
			require.NoError(s.T, s.Nodes[holder].Ready(s.Ctx))
			simtest.Elapse(quorumlock.DefaultElectionTimeout / 4)
			require.Empty(s.T, s.Claims("fast/job"))
		})
	}
}

// Close raced with the end of the sessions in slots, so there are several rounds.
func TestFastLockDelayOutlastsCloseAndRestart(t *testing.T) {
	for range testenv.Sized(t, 10, 2) {
		simtest.RunService(t, 1, func(s *simtest.Service) {
			holder, _ := s.HoldFast("fast/job", quorumlock.LockDelay(time.Minute))
			require.NoError(s.T, s.Nodes[holder].Close())
			closed := time.Now()
			s.Nodes[holder] = s.Open(s.T, s.Options(holder))
			s.Hold("fast/job")
			require.GreaterOrEqual(s.T, time.Since(closed), time.Minute)
			require.Less(s.T, time.Since(closed), time.Minute+simtest.ServiceTTL)
		})
	}
}

// An Acquire waits for the slot's next owner while its session is closed.
func TestFastHostedLockIsNotGrantedAfterCloseSession(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		const name = "fast/0"
		require.NoError(s.T, s.Hold(name).Release(s.Ctx))
		id := s.Session("worker", true)
		via, owner := s.Bystander(name)
		require.NoError(s.T, s.Nodes[owner].Close())
		answer, _ := s.Aside(via, id, name, 1, time.Minute)
		require.NoError(s.T, s.At(via).Close(s.Ctx, id))
		require.ErrorIs(s.T, (<-answer).Err, quorumlock.ErrSessionExpired)
		require.Empty(s.T, s.Claims(name))
	})
}
