package fast_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// lead makes a replica the leader of the next term.
func (x *fastSim) lead(id uint64) { x.Alter(func() { x.Lead(id) }) }

// The owner's lease and the slot's lock delay run side by side, also if a new leader has to end them.
func TestSlotIsFreeSoonAfterItsOwnerDies(t *testing.T) {
	for name, die := range map[string]func(x *fastSim){
		"a follower": func(x *fastSim) { x.lead(3); x.Cut(1) },
		"the leader": func(x *fastSim) { x.lead(1); x.Cut(1); time.AfterFunc(3*electionTimeout/2, func() { x.lead(3) }) },
		"a late restart": func(x *fastSim) {
			x.lead(3)
			x.Cut(1)
			simtest.Elapse(2 * electionTimeout)
			x.Heal()
			x.Cut(4)
			x.restart(1)
		},
	} {
		for phase := time.Duration(0); phase < 3*electionTimeout/2; phase += electionTimeout / 2 {
			t.Run(fmt.Sprint(name, "/", phase), func(t *testing.T) {
				inFastSim(t, simtest.Unchanged, func(x *fastSim) {
					simtest.Elapse(5*electionTimeout + phase)
					x.Cut(4)
					died := time.Now()
					die(x)
					x.taken()
					require.Less(t, time.Since(died), 5*electionTimeout)
				})
			})
		}
	}
}

// The next owner's last renewal is much older than the handover, and the holder relies on the first owner's.
func TestLockDelayOfASlotCountsFromItsHandover(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		x.lead(5)
		s, target := x.offer(2)
		defer s.Close()
		x.slotAt(1).Log().Resume()
		x.Cut(2)
		simtest.Elapse(7 * electionTimeout / 2)
		x.Cut(4)
		require.NoError(t, x.hold.Err())
		require.NoError(t, x.slotAt(1).Hold().HandOver(x.ctx, target))
		x.taken()
	})
}

// A leader that missed a handover must not count the lock delay from the renewals of the former owner.
func TestLockDelayOfASlotFollowsASnapshot(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		x.lead(5)
		x.Pause(3, true)
		require.NoError(t, x.slotAt(1).HandOver(x.ctx, 2))
		x.CatchUp(3)
		x.lead(3)
		simtest.Elapse(10 * electionTimeout)
		require.NoError(t, x.hold.Err())
		x.Cut(4)
		x.restart(2)
		x.taken()
	})
}

// inPhases runs test at several phases of the owner's renewal interval.
func inPhases(t *testing.T, leader uint64, test func(t *testing.T, x *fastSim)) {
	for phase := time.Duration(0); phase < 3*electionTimeout/2; phase += electionTimeout / 2 {
		t.Run(fmt.Sprint(phase), func(t *testing.T) {
			inFastSim(t, simtest.Unchanged, func(x *fastSim) {
				x.lead(leader)
				simtest.Elapse(5*electionTimeout + phase)
				test(t, x)
			})
		})
	}
}

// The owner falls silent between its offer and the handover. The target must leave the queue before it is granted the
// slot, which it could only lose again at the cost of a second lock delay.
func TestSlotIsFreeSoonAfterItsOwnerDiesOffering(t *testing.T) {
	inPhases(t, 3, func(t *testing.T, x *fastSim) {
		s, _ := x.offer(2)
		defer s.Close()
		synctest.Wait()
		x.Cut(4)
		x.Cut(1)
		died := time.Now()
		x.taken()
		require.Less(t, time.Since(died), 5*electionTimeout)
	})
}

// The target's log stalls for less than its local lease, and so shows a silent owner. The confirmation counts for more.
func TestConfirmedHandoverOutlastsALaggingTarget(t *testing.T) {
	inPhases(t, 5, func(t *testing.T, x *fastSim) {
		s, target := x.offer(2)
		defer s.Close()
		synctest.Wait()
		next := x.slotAt(2)
		x.Pause(2, true)
		require.NoError(t, s.Send(nil))
		require.NoError(t, x.slotAt(1).TransferLock(x.ctx, target))
		require.NoError(t, s.Send([]byte{protocol.FrameHandover}))
		simtest.Elapse(3 * electionTimeout)
		x.Pause(2, false)
		require.NoError(t, next.Settled())
	})
}
