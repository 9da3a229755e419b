package discovery_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The former leader may have reached only one replica with its announcement.
func TestAnnouncedIDThatWasNeverAddedIsForgottenAndNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3), func(o *quorumlock.Options) { o.Groups = 2 }).Up()
		time.Sleep(5 * time.Second) // the handshakes of the start would gossip the record
		leader, followers := d.Roles()
		hold := leader.Hold("name")
		const knownToLeader, knownToFollower = 4, 5
		require.NoError(t, leader.PeerStore().AddAddress(t.Context(), knownToLeader, d.NewAddress(), time.Now()))
		require.NoError(t, followers[0].PeerStore().AddAddress(t.Context(), knownToFollower, d.NewAddress(), time.Now()))

		time.Sleep(15 * time.Second)
		for _, in := range d.Running() {
			require.Len(t, in.PeerStore().Addresses(), 2, in.Name)
		}

		d.Grow(2)
		require.Equal(t, []uint64{1, 2, 3, 6, 7}, slices.Sorted(maps.Keys(leader.Status().Voters)))
		require.NoError(t, hold.Validate(testenv.Within(t, time.Second)))
	})
}

// A former leader's addition can commit after the new leader has read the members.
func TestIDThatWasAddedMeanwhileIsNotRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		leader, followers := d.Roles()
		roster, member := probe.Parts(leader.Node).Roster, followers[0].Status().ReplicaID

		require.ErrorContains(t, roster.RemoveNeverAdded(testenv.Within(t, time.Minute), member), "has been added")
		require.Contains(t, leader.Status().Voters, member)
	})
}

// cutOffReplica fails all connections of one replica. Those of its instance still work.
type cutOffReplica struct {
	peer.FaultInjector
	id uint64
}

func (c cutOffReplica) Dial(from, to uint64) error {
	if from == c.id || to == c.id {
		return errors.New("the replica is cut off")
	}
	return c.FaultInjector.Dial(from, to)
}

func TestInstanceWhoseReplicaDoesNotCatchUpIsInvitedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stuck = 4
		d := testcluster.New(t, testcluster.Discover(3))
		d.Configure = func(o *quorumlock.Options) { probe.SetFaults(o, cutOffReplica{d.Faults, stuck}) }
		d.Up().Add(2)

		d.AwaitHealthy(45 * time.Second)
		leader, _ := d.Roles()
		require.Equal(t, []uint64{1, 2, 3, 5, 6}, slices.Sorted(maps.Keys(leader.Status().Voters)))
	})
}

// The snapshot has a single chunk, which takes much longer than the leader waits for progress.
func TestReplicaThatReceivesASnapshotSlowlyIsKept(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3), testcluster.SnapshotEvery(500)).Up()
		leader, _ := d.Roles()
		for i := range 1200 {
			value := ""
			for len(value) < 900 {
				value += rand.Text()
			}
			leader.Hold(fmt.Sprint("name-", i), quorumlock.Value(value))
		}
		time.Sleep(5 * time.Second)

		slow := d.Schedule()
		slow.Host.SetBandwidth(15_000)
		slow.Start()
		testenv.Eventually(t, "a replica", func() bool { return probe.Parts(slow.Node).Local != nil })
		first := probe.Parts(slow.Node).Local
		time.Sleep(45 * time.Second)
		require.NoError(t, first.Err(), "the replica was given up")
		require.False(t, first.Manager.IsReady(), "the transfer is too fast for this test")

		slow.Host.SetBandwidth(10 << 20)
		testenv.Eventually(t, "the same replica to catch up", first.Manager.IsReady)
	})
}

func TestNonVoterThatHasCaughtUpKeepsItsReplicaThroughARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(2)).Up()
		time.Sleep(time.Minute)
		nonVoter := d.Except(d.Voters()...)[0]
		id := nonVoter.Status().ReplicaID
		d.Crash(nonVoter)
		time.Sleep(2 * time.Second)
		nonVoter.Start()
		time.Sleep(15 * time.Second)
		require.Equal(t, id, nonVoter.Status().ReplicaID)
	})
}
