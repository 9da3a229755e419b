package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Each of these tests fails without one of the filters in internal/engine/filter.

// proposeFiller commits an entry that has no effect, because it is malformed.
func proposeFiller(t *testing.T, leader *testcluster.Node, size int) {
	filler := append(wire.AppendEntry(nil, &wire.Entry{}), make([]byte, size)...)
	require.NoError(t, probe.Engine(leader.Node, 0).Propose(testenv.Within(t, time.Minute), filler))
}

// bytesReceived returns how many bytes reach a node while f runs.
func bytesReceived(n *testcluster.Node, f func()) int {
	before := n.Host.Stats().Received
	f()
	return n.Host.Stats().Received - before
}

func TestIdleFollowersReportNoMemoryUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, _ := testcluster.New(t, testcluster.Members(3)).Up().Settle().Roles()
		got := bytesReceived(leader, func() { time.Sleep(10 * election) })
		require.Less(t, got, 4650, "bytes; empty RateLimit messages would add 600")
	})
}

func TestEntryIsAcknowledgedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entries = 50
		leader, _ := testcluster.New(t, testcluster.Members(3)).Up().Settle().Roles()
		leader.Host.SetRoundTrip(time.Millisecond)
		got := bytesReceived(leader, func() {
			for range entries {
				proposeFiller(t, leader, 1)
				time.Sleep(2 * time.Millisecond)
			}
		})
		require.InDelta(t, 2*17, got/entries, 17, "bytes for each entry: an acknowledgment of 17 from each follower")
	})
}

// After lost messages, the leader repeats its probe of a follower at each heartbeat response. Each read causes one.
func TestEntriesInFlightAreNotResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		c := testcluster.New(t, testcluster.Members(3))
		c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(election / 100) })
		leader, followers := c.Up().Settle().Roles()
		far := followers[0]
		far.Host.SetRoundTrip(election / 5)
		time.Sleep(5 * election)
		got := bytesReceived(far, func() {
			c.Faults.CutOneWay(leader.ID(), far.ID())
			proposeFiller(t, leader, size)
			c.Faults.Heal()
			for range 200 {
				require.NoError(t, probe.Engine(leader.Node, 0).Barrier(t.Context()))
			}
		})
		require.Equal(t, 1, got/size, "copies of the entry")
	})
}

// Heartbeats share a connection with the entries, and must not queue behind all that a follower has missed.
func TestFollowerThatCatchesUpConfirmsReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3)).Up().Settle()
		leader, followers := c.Roles()
		behind := followers[0]
		behind.Stop()
		for range 80 {
			proposeFiller(t, leader, 50_000)
		}
		goal := leader.Status().Groups[0].Applied
		behind.Host.SetBandwidth(2 << 20)
		leader.Host.SetRoundTrip(election / 50)
		behind.Start()
		for ctx := testenv.Within(t, time.Minute); behind.Status().Groups[0].Applied < goal/4; proposeFiller(t, leader, 1) {
			require.NoError(t, ctx.Err())
		}
		followers[1].Host.Freeze(true)
		defer followers[1].Host.Freeze(false)
		require.NoError(t, probe.Engine(leader.Node, 0).Barrier(testenv.Within(t, election/2)))
	})
}
