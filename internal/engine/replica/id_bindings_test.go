package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// pairOf is the command that has the log name a storage.
func pairOf(id uint64, diskID [16]byte) string { return fmt.Sprintf("pair %d %x", id, diskID) }

func (r *testReplica) book() *peer.Store { return r.host.(*Replica).registry.store }

// pairAll has the log name those who run.
func (c *replicas) pairAll(proposer uint64) {
	c.t.Helper()
	for id, r := range c.running {
		c.propose(proposer, pairOf(id, r.DiskID))
	}
}

// pairAway has the log give the id of a replica, which proposes it, to another storage. Once it has applied that, it
// answers no second try.
func (c *replicas) pairAway(id uint64, diskID [16]byte) {
	c.t.Helper()
	r := c.running[id]
	testenv.Eventually(c.t, "its id is another's", func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
		defer cancel()
		return r.Propose(ctx, []byte(pairOf(id, diskID))) == nil || len(r.refused) > 0
	})
}

// newcomer is how a replica is started that was added under id 5.
func (c *replicas) newcomer(addr string, without ...uint64) Config {
	o := c.options[1]
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = 5, addr, nil, true, c.t.TempDir()
	failures := lab.NewPeerFaults(1)
	o.Faults = failures
	for _, id := range without {
		failures.Cut(5, id)
	}
	return o
}

// Once the log names storages, a new replica is sent nothing before it names the newcomer's:
// what the leader notes of its progress, it keeps when the replica is given a vote.
func TestReplicaIsToldNothingBeforeItIsPaired(t *testing.T) {
	synctest.Test(t, testReplicaIsToldNothingBeforeItIsPaired)
}

func testReplicaIsToldNothingBeforeItIsPaired(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	leader := c.leader()
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	c.pairAll(leader)
	addr := testenv.FreeAddresses(t, 1)[0]
	require.NoError(t, c.running[leader].host.AnnounceAddress(ctx, 5, addr))
	c.changeSoon(leader, raft.Change{Kind: raft.AddMember, Replica: 5}, func(m raft.Membership) bool { return m.Member(5) != nil })
	c.options[5] = c.newcomer(addr)
	c.open(5)
	testenv.Eventually(t, "the leader has met it", func() bool { return c.running[leader].book().SeenDisks()[5] == c.running[5].DiskID })
	for i := range 20 {
		c.propose(leader, fmt.Sprint("before ", i))
	}
	require.Empty(t, c.running[5].snapshotOfList())
	c.propose(leader, pairOf(5, c.running[5].DiskID))
	c.running[5].await(t, "its own pair", func() bool {
		return slices.Contains(c.running[5].list, pairOf(5, c.running[5].DiskID))
	})
	c.changeSoon(5, raft.Change{Kind: raft.PromoteMember, Replica: 5}, func(m raft.Membership) bool { return m.Member(5).Voting })

	// The vote counts, after a restart of all too.
	for _, id := range []uint64{1, 2, 3, 5} {
		c.close(id)
	}
	c.open(1, 2, 5)
	c.propose(5, "three of four")
}

// A replica whose id the log gives to another storage has no use, now and at every start, and
// be it alone. A replica that was down learns the pair from the leader's snapshot.
func TestReplicaPairedWithAnother(t *testing.T) {
	for _, way := range []string{"entry", "snapshot"} {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testReplicaPairedWithAnother(t, way) })
		})
	}
}

func testReplicaPairedWithAnother(t *testing.T, way string) {
	c := newSimulatedReplicas(t, 4, snapshotEvery(50))
	c.openAll()
	leader := c.leader()
	victim := leader // a follower might be refused before it has the entry
	if way == "snapshot" {
		victim = leader%4 + 1
		c.close(victim)
	}
	other := [16]byte{1, 2, 3}
	c.propose(leader, pairOf(9, other))
	if way == "entry" {
		c.pairAway(victim, other)
	} else {
		c.propose(leader, pairOf(victim, other))
		c.proposeUntilCompacted(leader)
		err := error(nil)
		if c.running[victim], err = c.tryOpen(victim); err != nil { // refused by a peer's greeting
			require.ErrorIs(t, err, errs.ErrWiped)
			delete(c.running, victim)
		}
	}
	if r := c.running[victim]; r != nil {
		require.ErrorIs(t, nextOf(t, r.refused), errs.ErrWiped)
		if way == "entry" {
			require.True(t, r.book().AllowsDisk(9, other))
		}
		c.close(victim)
	}
	for id := range c.running {
		testenv.Eventually(t, "the pair is on record", func() bool {
			return c.running[id].book().AllowsDisk(victim, other) && c.running[id].book().Bindings()[victim] == other
		})
	}
	for id := range maps.Clone(c.running) { // not before all know: it takes three to tell the last
		c.close(id)
	}
	if way == "entry" {
		_, err := c.tryOpen(victim)
		require.ErrorIs(t, err, errs.ErrWiped, "alone")
		// The first reason is recorded. It is a peer's if that peer has applied the entry before the leader.
		require.Regexp(t, "the Raft log binds (this replica|its) id to disk ID 010203", err.Error())
	}
}

// A replica whose id the log gives to another storage sees that by itself.
func TestReplicaAlonePairedWithAnother(t *testing.T) {
	synctest.Test(t, testReplicaAlonePairedWithAnother)
}

func testReplicaAlonePairedWithAnother(t *testing.T) {
	c := newSimulatedReplicas(t, 1)
	c.open(1)
	c.pairAway(1, [16]byte{1, 2, 3})
	require.ErrorIs(t, nextOf(t, c.running[1].refused), errs.ErrWiped)
	c.close(1)
	_, err := c.tryOpen(1)
	require.ErrorIs(t, err, errs.ErrWiped)
	require.ErrorContains(t, err, "binds this replica id to disk ID 010203")
}

// The engine is not told that entries were applied, or a snapshot was taken over, before the
// pairs in them count: it takes the members of a snapshot over after that.
func TestPairsCountBeforeWhatFollows(t *testing.T) {
	var bound map[uint64][16]byte
	bind := func(err error) *fsm {
		bound = make(map[uint64][16]byte)
		return &fsm{machine: newListMachine(), reporter: &reporter{logger: testenv.Logger(t)}, onApplied: func([]uint64, raft.Demand) {},
			bindDiskIDs:   func(bindings map[uint64][16]byte) error { maps.Copy(bound, bindings); return err },
			snapshotIndex: func() uint64 { return 4 }}
	}
	entry := func(index uint64, cmd string) statemachine.Entry {
		return statemachine.Entry{Index: index, Cmd: append(make([]byte, proposalIDLen), cmd...)}
	}
	want := map[uint64][16]byte{5: {0xa}, 6: {0xb}}
	first := bind(nil)
	_, err := first.Update([]statemachine.Entry{
		entry(1, "x"), entry(2, pairOf(5, want[5])), entry(3, pairOf(6, want[6])), entry(4, pairOf(5, [16]byte{0xc}))})
	require.NoError(t, err)
	require.Equal(t, want, bound)
	mark, err := first.PrepareSnapshot()
	require.NoError(t, err)
	var b bytes.Buffer
	require.NoError(t, first.SaveSnapshot(mark, &b, nil, nil))

	second := bind(nil)
	require.NoError(t, second.RecoverFromSnapshot(bytes.NewReader(b.Bytes()), nil, nil))
	require.Equal(t, want, bound)
	broken := errors.New("no space left")
	require.ErrorIs(t, bind(broken).RecoverFromSnapshot(bytes.NewReader(b.Bytes()), nil, nil), broken)
	require.PanicsWithError(t, "quorumlock: apply: no space left", func() {
		_, _ = bind(broken).Update([]statemachine.Entry{entry(1, pairOf(5, want[5]))})
	})
}
