package scenarios

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/limits"
	"github.com/quorumlock/quorumlock/internal/probe"
	"github.com/quorumlock/quorumlock/internal/simtest"
)

// Calls about other names of the slot renew the session there, and not the lock.
func TestFastHostedLockEndsWithItsLease(t *testing.T) {
	for _, numbered := range []bool{false, true} {
		inService(t, 1, func(s *service) {
			id, last, kept := s.session("worker", numbered), uint64(0), "fast/0"
			for i := 1; lab.SlotOf(kept) != lab.SlotOf("fast/job"); i++ {
				kept = fmt.Sprint("fast/", i)
			}
			next := func() uint64 {
				if numbered {
					last++
				}
				return last
			}
			require.NoError(s.t, s.hold("fast/job").Release(s.ctx)) // the slot has an owner
			sent, g, number := time.Now(), s.grant(id, "fast/job", next()), next()
			token, freed := s.grant(id, kept, number).Token, make(chan time.Duration, 1)
			go func() {
				if _, err := s.nodes[2].Acquire(s.ctx, "fast/job"); err == nil {
					freed <- time.Since(sent)
				}
			}()
			for range limits.TTLElections {
				simtest.Elapse(quorumlock.DefaultElectionTimeout)
				require.Equal(s.t, token, s.grant(id, kept, number).Token)
			}
			require.Len(s.t, freed, 1)
			require.GreaterOrEqual(s.t, <-freed, g.Lease*8/7)
		})
	}
}

func TestFastHostedLockEndsWithCloseSession(t *testing.T) {
	inService(t, 1, func(s *service) {
		id := s.session("worker", true)
		s.grant(id, "fast/job", 1)
		via, owner := s.bystander("fast/job")
		slot := probe.SlotAt(s.nodes[owner], lab.SlotOf("fast/job"))
		require.True(s.t, slot.Stop(s.ctx))
		short, cancel := context.WithTimeout(s.ctx, 2*time.Second)
		defer cancel()
		require.ErrorIs(s.t, s.at(via).Close(short, id), context.DeadlineExceeded)
		slot.GoOn()
		require.ErrorIs(s.t, s.at(via).Close(s.ctx, id), quorumlock.ErrSessionExpired)
		require.Empty(s.t, s.claims("fast/job"))
	})
}

// holdFast has a replica hold a fast name in a long session, in the slot of another owner.
func (s *service) holdFast(name string, options ...quorumlock.AcquireOption) (holder, owner uint64) {
	require.NoError(s.t, s.hold(name).Release(s.ctx))
	holder, owner = s.bystander(name)
	own, err := s.nodes[holder].OpenSession(s.ctx, quorumlock.TTL(time.Hour))
	require.NoError(s.t, err)
	_, err = own.Acquire(s.ctx, name, options...)
	require.NoError(s.t, err)
	return holder, owner
}

func TestFastLocksAreFreeAfterARestart(t *testing.T) {
	for _, moved := range []bool{false, true} {
		inService(t, 1, func(s *service) {
			holder, owner := s.holdFast("fast/job")
			if moved { // the table knows whose the session is
				heir := uint64(4)
				if owner == heir {
					heir = 5
				}
				require.NoError(s.t, probe.SlotAt(s.nodes[owner], lab.SlotOf("fast/job")).HandOver(s.ctx, heir))
			}
			require.NoError(s.t, s.nodes[holder].Close())
			simtest.Elapse(time.Second)
			require.Len(s.t, s.claims("fast/job"), 1, "Close tells nobody")
			s.nodes[holder] = s.Open(s.t, s.Options(holder))
			require.NoError(s.t, s.nodes[holder].Ready(s.ctx))
			simtest.Elapse(quorumlock.DefaultElectionTimeout / 4)
			require.Empty(s.t, s.claims("fast/job"))
		})
	}
}

// Close raced with the end of the sessions in slots, so there are several rounds.
func TestFastLockDelayOutlastsCloseAndRestart(t *testing.T) {
	for range 10 {
		inService(t, 1, func(s *service) {
			holder, _ := s.holdFast("fast/job", quorumlock.LockDelay(time.Minute))
			require.NoError(s.t, s.nodes[holder].Close())
			closed := time.Now()
			s.nodes[holder] = s.Open(s.t, s.Options(holder))
			s.hold("fast/job")
			require.GreaterOrEqual(s.t, time.Since(closed), time.Minute)
			require.Less(s.t, time.Since(closed), time.Minute+serviceTTL)
		})
	}
}

// An Acquire waits for the slot's next owner while its session is closed.
func TestFastHostedLockIsNotGrantedAfterCloseSession(t *testing.T) {
	inService(t, 1, func(s *service) {
		name := "fast/0"
		for i := 1; slotOrder(s.nodes[1], lab.SlotOf(name))[0] == 1; i++ {
			name = fmt.Sprint("fast/", i)
		}
		require.NoError(s.t, s.hold(name).Release(s.ctx))
		id := s.session("worker", true)
		via, owner := s.bystander(name)
		require.NoError(s.t, s.nodes[owner].Close())
		answer, _ := s.aside(via, id, name, 1, time.Minute)
		require.NoError(s.t, s.at(via).Close(s.ctx, id))
		require.ErrorIs(s.t, (<-answer).err, quorumlock.ErrSessionExpired)
		require.Empty(s.t, s.claims(name))
	})
}
