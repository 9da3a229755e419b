package testcluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A Listed is five replicas with Options.Peers, on loopback and the real disk. Their ids change, so they are known by their
// place in the sorted list. Its methods belong in the test's goroutine.
type Listed struct {
	T       testing.TB
	Options []quorumlock.Options
	Nodes   []*quorumlock.Node // nil where none is open
}

// AllPlaces are the places of a Listed.
var AllPlaces = []int{0, 1, 2, 3, 4}

// NewListed opens nothing yet. What is open when the test ends is closed.
func NewListed(t testing.TB, change ...func(*quorumlock.Options)) *Listed {
	t.Helper()
	testenv.Exclusive(t)
	c := &Listed{T: t, Nodes: make([]*quorumlock.Node, len(AllPlaces))}
	peers := testenv.FreeAddresses(t, len(AllPlaces))
	slices.Sort(peers)
	for _, address := range peers {
		o := quorumlock.Options{
			Peers: peers, Address: address, Dir: t.TempDir(), Logger: testenv.Logger(t),
			ElectionTimeout: 300 * time.Millisecond, SessionTTL: SessionTTL,
		}
		ignoreLoad(&o)
		probe.SkipGrace(&o)
		for _, f := range change {
			f(&o)
		}
		c.Options = append(c.Options, o)
	}
	t.Cleanup(func() { c.Close(AllPlaces...) })
	return c
}

// OpenListed is NewListed with all five open and healthy.
func OpenListed(t testing.TB, change ...func(*quorumlock.Options)) *Listed {
	t.Helper()
	c := NewListed(t, change...)
	c.Open(AllPlaces...)
	c.AwaitHealed()
	return c
}

// Open opens nodes, and does not wait for them.
func (c *Listed) Open(places ...int) {
	c.T.Helper()
	for _, i := range places {
		n, err := quorumlock.Open(c.Options[i])
		require.NoError(c.T, err, "place %d", i)
		c.Nodes[i] = n
	}
}

// Close closes the nodes that are open, as a crash would.
func (c *Listed) Close(places ...int) {
	c.T.Helper()
	for _, i := range places {
		if n := c.Nodes[i]; n != nil {
			c.Nodes[i] = nil
			require.NoError(c.T, n.Close(), "place %d", i)
		}
	}
}

// Wipe closes nodes, and gives them empty directories. Their old ones stay where they are.
func (c *Listed) Wipe(places ...int) {
	c.T.Helper()
	c.Close(places...)
	for _, i := range places {
		c.Options[i].Dir = c.T.TempDir()
	}
}

// AwaitHealed waits until all five are ready, and are the only members and voters of every group. It returns their ids.
func (c *Listed) AwaitHealed() (ids []uint64) {
	c.T.Helper()
	AwaitReady(c.T, c.Nodes...)
	for _, n := range c.Nodes {
		ids = append(ids, n.Status().ReplicaID)
	}
	sorted := slices.Sorted(slices.Values(ids))
	for group := range c.Nodes[0].Status().Groups {
		testenv.Eventually(c.T, fmt.Sprintf("group %d has the voters %v alone", group, sorted), func() bool {
			// Without a deadline, the engine soon gives up on a lost answer.
			m, err := probe.Engine(c.Nodes[0], group).Membership(context.Background())
			return err == nil && slices.Equal(m.IDs(), sorted) && slices.Equal(m.Voters(), sorted)
		})
	}
	for _, n := range c.Nodes {
		testenv.Eventually(c.T, "all know the voters", func() bool { return slices.Equal(slices.Sorted(maps.Keys(n.Status().Voters)), sorted) })
	}
	return ids
}

// AwaitSummary waits until the health of a node has a level and contains a text, and returns its summary.
func (c *Listed) AwaitSummary(place int, level quorumlock.HealthLevel, text string) (summary string) {
	c.T.Helper()
	testenv.Eventually(c.T, fmt.Sprintf("place %d is %q and says %q", place, level, text), func() bool {
		h := c.Nodes[place].Status().Health
		summary = h.Summary
		return h.Level == level && strings.Contains(summary, text)
	})
	return summary
}
