package replica

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/pipeline"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// rounds records the rounds that a batcher starts.
type rounds struct {
	proposalBatcher
	made [][]uint64
}

// roundTime is how long a round takes in these tests.
const roundTime = 400 * time.Microsecond

// withRounds runs a test on simulated time, for a leader whose peers have the given round trip.
func withRounds(t *testing.T, roundTrip time.Duration, test func(t *testing.T, r *rounds)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rounds{}
		r.created = time.Now()
		r.roundTrip = func() time.Duration { return roundTrip }
		r.onlyAcquires = func(entry []byte) bool { return string(entry) == "acquire" }
		r.propose = func(entries []raftpb.Entry) {
			var ids []uint64
			for _, e := range entries {
				ids = append(ids, binary.BigEndian.Uint64(e.Cmd[1:]))
			}
			r.made = append(r.made, ids)
		}
		test(t, r)
	})
}

// acquire and release add a proposal. The tens of its ID are its replica.
func (r *rounds) acquire(id uint64) { r.addWith(id, "acquire") }
func (r *rounds) release(id uint64) { r.addWith(id, "release") }

func (r *rounds) addWith(id uint64, entry string) {
	r.add(id/10, raftpb.Entry{Cmd: append(binary.BigEndian.AppendUint64([]byte{plainEncoding}, id), entry...)})
}

// latest returns the proposals of the latest round.
func (r *rounds) latest() []uint64 {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.made[len(r.made)-1])
}

// finish applies the latest round after some time.
func (r *rounds) finish(after time.Duration, isContended bool) {
	time.Sleep(after)
	r.onApplied(r.latest(), raft.Demand{IsContended: isContended})
}

// requireRoundAfter checks that the next round starts after exactly d, with the given proposals.
func (r *rounds) requireRoundAfter(t *testing.T, d time.Duration, want ...uint64) {
	t.Helper()
	before := r.latest()
	time.Sleep(d - time.Nanosecond)
	require.Equal(t, before, r.latest(), "the round starts too early")
	time.Sleep(time.Nanosecond)
	require.Equal(t, want, r.latest())
}

func TestLoneProposerNeverWaits(t *testing.T) {
	withRounds(t, 0, func(t *testing.T, r *rounds) {
		for id := uint64(10); id < 14; id++ {
			r.acquire(id)
			require.Equal(t, []uint64{id}, r.latest())
			r.finish(roundTime, false)
		}
	})
}

func TestRoundStartsOnceItsProposersHaveReturned(t *testing.T) {
	withRounds(t, 0, func(t *testing.T, r *rounds) {
		r.acquire(10)
		r.acquire(20)
		r.acquire(21)
		r.finish(roundTime, false)
		require.Equal(t, []uint64{10}, r.latest())
		r.release(11)
		require.Equal(t, []uint64{20, 21, 11}, r.latest())

		r.release(22)
		r.release(12)
		r.onApplied([]uint64{10, 20, 21}, raft.Demand{})
		require.Equal(t, []uint64{20, 21, 11}, r.latest(), "a round ends with its last proposal")
		r.finish(roundTime, false)
		require.Equal(t, []uint64{22, 12}, r.latest(), "a follower may apply a round before the leader does")
	})
}

func TestRoundWaitsForAMissingProposerOnlyOnce(t *testing.T) {
	for took, wait := range map[time.Duration]time.Duration{roundTime: roundTime, 5 * time.Millisecond: maxProposerWait} {
		withRounds(t, 0, func(t *testing.T, r *rounds) {
			r.acquire(10)
			r.finish(took, false)
			r.acquire(20)
			r.requireRoundAfter(t, wait, 20)
			r.finish(took, false)
			r.release(21)
			require.Equal(t, []uint64{21}, r.latest())
		})
	}
}

func TestLostRoundDelaysTheNextOnlyBriefly(t *testing.T) {
	for roundTrip, wait := range map[time.Duration]time.Duration{time.Millisecond: maxRoundWait, 10 * time.Millisecond: pipeline.MinInterval} {
		withRounds(t, roundTrip, func(t *testing.T, r *rounds) {
			r.acquire(10)
			r.acquire(11)
			r.requireRoundAfter(t, wait, 11)
			r.acquire(12)
			r.onApplied([]uint64{10}, raft.Demand{IsContended: true}) // late
			r.requireRoundAfter(t, wait, 12)
			time.Sleep(wait)
			r.acquire(13)
			require.Equal(t, []uint64{13}, r.latest())
		})
	}
}

// After a hand-off, the former holder asks again, and the new holder releases. Their proposals may arrive in either order.
func TestHandOffTakesOneRound(t *testing.T) {
	for _, took := range []time.Duration{roundTime, 10 * time.Millisecond /* a slow disk */} {
		withRounds(t, 0, func(t *testing.T, r *rounds) {
			r.release(10)
			r.finish(took, true)
			r.acquire(11)
			r.release(20)
			require.Equal(t, []uint64{11, 20}, r.latest())

			r.finish(took, true)
			r.release(30)
			require.Equal(t, []uint64{30}, r.latest(), "the former holder may never ask again")
			r.acquire(21)
			r.finish(took, true)
			r.release(40)
			require.Equal(t, []uint64{21, 40}, r.latest())
		})
	}
}

func TestHolderThatKeepsItsLockDelaysOneRound(t *testing.T) {
	withRounds(t, 0, func(t *testing.T, r *rounds) {
		r.acquire(10)
		r.finish(roundTime, true)
		r.acquire(11)
		r.requireRoundAfter(t, roundTime, 11)
		r.finish(roundTime, false)
		r.acquire(12)
		require.Equal(t, []uint64{12}, r.latest())
	})
}

// TestReplicaGathers: proposals of all replicas at once are all in the log, however often the
// network loses the rounds that they share; and the leader's own goes on without a follower that is cut off.
func TestReplicaGathers(t *testing.T) { synctest.Test(t, testReplicaGathers) }

func testReplicaGathers(t *testing.T) {
	failures := lab.NewPeerFaults(1)
	c := newSimulatedReplicas(t, 3)
	c.faults(failures)
	c.openAll()
	leader := c.leader()
	const each = 20
	var all sync.WaitGroup
	want := []string{}
	for id := uint64(1); id <= 3; id++ {
		for i := range each {
			text := fmt.Sprint(id, "/", i)
			want = append(want, text)
			all.Go(func() { c.propose(id, text) })
		}
	}
	failures.Cut(leader, leader%3+1)
	c.propose(leader, "with one follower")
	failures.Heal()
	all.Wait()
	got := c.converge(len(want) + 1)
	slices.Sort(got)
	for _, text := range want {
		require.Contains(t, got, text)
	}
}

// finishForNewCaller applies the latest round, which had the proposal of an independent caller.
func (r *rounds) finishForNewCaller(after time.Duration, isContended bool) {
	time.Sleep(after)
	r.onApplied(r.latest(), raft.Demand{HasNewCaller: true, IsContended: isContended})
}

func TestRoundsOfIndependentCallersPause(t *testing.T) {
	for took, pause := range map[time.Duration]time.Duration{roundTime: 2 * roundTime, 10 * time.Millisecond: maxPause} {
		withRounds(t, 0, func(t *testing.T, r *rounds) {
			r.acquire(11)
			r.acquire(12)
			r.finishForNewCaller(took, false)
			r.acquire(21)
			r.requireRoundAfter(t, pause, 12, 21)
		})
	}
}

func TestNoPauseUnlessRoundsRunBackToBack(t *testing.T) {
	withRounds(t, 0, func(t *testing.T, r *rounds) {
		r.acquire(11)
		r.finishForNewCaller(roundTime, false)
		r.release(12)
		require.Equal(t, []uint64{12}, r.latest())
	})
}

func TestNoPauseForTheCallersOfSeveralReplicas(t *testing.T) {
	withRounds(t, 0, func(t *testing.T, r *rounds) {
		r.acquire(11)
		r.acquire(21)
		r.acquire(12)
		r.finishForNewCaller(roundTime, false)
		require.Equal(t, []uint64{21, 12}, r.latest())
	})
}

func TestNoPauseWhileALockIsContended(t *testing.T) {
	withRounds(t, 0, func(t *testing.T, r *rounds) {
		r.acquire(11)
		r.release(12)
		r.finishForNewCaller(roundTime, true)
		require.Equal(t, []uint64{12}, r.latest())

		r.release(13) // the next holder has worked during a round of other callers
		r.finishForNewCaller(roundTime, false)
		require.Equal(t, []uint64{13}, r.latest())

		r.finish(contentionTime, false)
		r.acquire(14)
		r.acquire(15)
		r.finishForNewCaller(roundTime, false)
		r.requireRoundAfter(t, 2*roundTime, 15)
	})
}
