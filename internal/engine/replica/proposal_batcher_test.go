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

	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// rounds notes what a gatherer has the engine do.
type rounds struct {
	proposalBatcher
	made [][]uint64
}

func newRounds() *rounds {
	r := &rounds{}
	r.propose = func(entries []raftpb.Entry) {
		var tags []uint64
		for _, e := range entries {
			tags = append(tags, binary.BigEndian.Uint64(e.Cmd[1:]))
		}
		r.made = append(r.made, tags)
	}
	return r
}

// ask adds proposals, each from another replica.
func (r *rounds) ask(tags ...uint64) {
	for _, n := range tags {
		r.askFrom(n, n)
	}
}

func (r *rounds) askFrom(replica uint64, tags ...uint64) {
	for _, n := range tags {
		r.add(replica, raftpb.Entry{Cmd: binary.BigEndian.AppendUint64([]byte{plainEncoding}, n)})
	}
}

// all are the rounds so far, and last is the last one.
func (r *rounds) all() [][]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.made)
}

func (r *rounds) last() []uint64 { all := r.all(); return all[len(all)-1] }

// TestProposalBatcher: a proposal that comes alone goes at once. Those that come during a round go together
// when it is committed, in order, and no later than baseRoundWait if it never is.
func TestProposalBatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := newRounds(), time.Now()
		for n := uint64(1); n < 4; n++ {
			r.ask(n)
			require.Len(t, r.all(), int(n), "nothing is under way: it does not wait")
			r.onCommitted([]uint64{n})
		}
		r.ask(4, 5, 6, 7)
		r.onCommitted([]uint64{3, 5}) // others' numbers may be anything
		require.Equal(t, [][]uint64{{1}, {2}, {3}, {4}}, r.all())
		r.onCommitted([]uint64{4})
		r.ask(8)
		r.onCommitted([]uint64{5, 6})
		require.Equal(t, []uint64{5, 6, 7}, r.last(), "a round is over with its last proposal")
		r.onCommitted([]uint64{7})
		require.Equal(t, []uint64{8}, r.last())
		require.Zero(t, time.Since(start))

		for n := uint64(9); n < 12; n++ { // 8 is lost, and so is each that follows it
			asked := time.Now()
			r.ask(n)
			time.Sleep(baseRoundWait - 1)
			synctest.Wait()
			require.NotEqual(t, []uint64{n}, r.last())
			time.Sleep(time.Nanosecond)
			synctest.Wait()
			require.Equal(t, []uint64{n}, r.last())
			require.Equal(t, baseRoundWait, time.Since(asked))
		}
		r.onCommitted([]uint64{8}) // late
		r.ask(12)
		r.onCommitted([]uint64{11})
		require.Equal(t, []uint64{12}, r.last())
		r.onCommitted([]uint64{12})
		time.Sleep(2 * baseRoundWait)
		synctest.Wait()
		require.Zero(t, r.roundLastID)
		require.Empty(t, r.pending)
	})
}

// TestProposalBatcherWaitsForMoreProposals: after a round of several proposals the next one begins with as many, or
// after the time of the last one, maxUnpacedBatchDelay at most. After a round of one, nobody waits.
func TestProposalBatcherWaitsForMoreProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const long = 400 * time.Microsecond
		r := newRounds()
		sleep := func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
		}
		r.ask(1)
		sleep(long)
		r.onCommitted([]uint64{1})
		r.ask(2)
		require.Equal(t, []uint64{2}, r.last(), "alone")
		r.ask(3)
		sleep(long)
		r.onCommitted([]uint64{2})
		require.Equal(t, []uint64{2}, r.last(), "who proposed 2 may come again")
		r.ask(4)
		require.Equal(t, []uint64{3, 4}, r.last(), "all are there")
		sleep(long)
		r.onCommitted([]uint64{3, 4})
		r.ask(5)
		sleep(long - 1)
		require.Equal(t, []uint64{3, 4}, r.last())
		sleep(1)
		require.Equal(t, []uint64{5}, r.last(), "the other one stays away")
		sleep(long)
		r.onCommitted([]uint64{5})
		r.ask(6)
		r.ask(7)
		require.Equal(t, []uint64{6, 7}, r.last(), "two that took turns go together")
		sleep(long)
		r.onCommitted([]uint64{6, 7})
		sleep(long)
		r.ask(8)
		require.Equal(t, []uint64{8}, r.last(), "it comes after the time for company")
		sleep(long)
		r.onCommitted([]uint64{8})
		r.ask(9)
		sleep(long - 1)
		require.Equal(t, []uint64{8}, r.last(), "the other one is waited for once more")
		sleep(1)
		require.Equal(t, []uint64{9}, r.last())
		sleep(long)
		r.onCommitted([]uint64{9})
		r.ask(10)
		require.Equal(t, []uint64{10}, r.last(), "alone again")
		r.ask(11)
		sleep(baseRoundWait - 1)
		r.onCommitted([]uint64{10})
		sleep(maxUnpacedBatchDelay - time.Microsecond)
		require.Equal(t, []uint64{10}, r.last())
		sleep(time.Microsecond)
		require.Equal(t, []uint64{11}, r.last(), "after a round that was slow")
	})
}

// Replica 1 has two proposals in one round, and only one in the next.
func TestRoundStartsOnceItsProposersHaveReturned(t *testing.T) {
	for _, isPaced := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRounds()
			r.isPaced = func([]byte) bool { return isPaced }
			commit := func() {
				time.Sleep(400 * time.Microsecond)
				r.onCommitted(r.last())
			}
			r.askFrom(1, 10, 11, 12)
			r.askFrom(2, 20)
			commit()
			r.askFrom(1, 13)
			require.Equal(t, []uint64{11, 12, 20, 13}, r.last())

			r.askFrom(2, 21)
			commit()
			r.askFrom(1, 14)
			require.NotContains(t, r.last(), uint64(14), "a proposal from before the commit is no return")
			r.askFrom(2, 22)
			if isPaced {
				require.NotContains(t, r.last(), uint64(22), "paced proposers get the time for a second proposal")
				return
			}
			require.Equal(t, []uint64{21, 14, 22}, r.last())
		})
	}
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
