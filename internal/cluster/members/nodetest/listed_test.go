package members_test

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const (
	electionTimeout = 300 * time.Millisecond
	// healingLimit is the simulated time after which an admission or a vote counts as never coming.
	healingLimit = 2 * time.Minute
)

// listed is a simulated cluster whose replicas have a list of five addresses. It checks every admission and every readiness.
// Methods that may run outside the test's goroutine do not end the test.
type listed struct {
	*simtest.Sim
	t        *testing.T
	groups   int
	machines map[uint64]*machine // by the initial member that had the address

	mu       sync.Mutex
	disks    uint64              // how many empty ones were made
	storages map[uint64][16]byte // to which each id was given
	ids      map[[16]byte]uint64 // the reverse
}

// A machine is a listed address with its present disk. One goroutine at a time uses it.
type machine struct {
	address string
	disk    simlog.Disk
	node    *quorumlock.Node // nil while it is down
	ready   chan error       // gets the result of the node's Ready, and is then closed
}

func runListed(t *testing.T, seed uint64, groups int, test func(t *testing.T, c *listed)) {
	synctest.Test(t, func(t *testing.T) {
		c := &listed{Sim: simtest.NewLog(seed, 5), t: t, groups: groups, machines: make(map[uint64]*machine),
			storages: make(map[uint64][16]byte), ids: make(map[[16]byte]uint64)}
		defer func() {
			for _, m := range c.machines {
				c.crash(m)
			}
			c.Each(func(s *simlog.Sim) { s.Strays.Wait() })
		}()
		nodes := make(map[uint64]*quorumlock.Node)
		for _, id := range c.IDs() {
			m := &machine{address: simlog.Address(id), disk: simlog.Disk{Replica: id, Storage: simlog.Storage(id)}}
			c.machines[id], c.storages[id] = m, m.disk.Storage
			c.start(m)
			nodes[id] = m.node
		}
		for _, m := range c.machines {
			require.NoError(t, <-m.ready)
		}
		simtest.AwaitFeatureLevel(t, nodes, wire.Version)
		test(t, c)
	})
}

// start opens the node of a disk that has an id.
func (c *listed) start(m *machine) {
	n, err := c.OpenListed(m.disk, m.address, func(o *quorumlock.Options) {
		simtest.Lasting(o)
		o.Groups, o.ElectionTimeout = c.groups, electionTimeout
	})
	id, ready := m.disk.Replica, make(chan error, 1)
	m.node, m.ready = n, ready
	go func() {
		defer close(ready)
		if assert.NoError(c.t, err) {
			ctx, cancel := context.WithTimeout(context.Background(), healingLimit)
			defer cancel()
			err = n.Ready(ctx)
		}
		if err == nil {
			for group, votes := range c.votes() {
				assert.True(c.t, votes[id], "replica %d is ready without a vote in group %d", id, group)
			}
		}
		ready <- err
	}()
}

func (c *listed) crash(m *machine) {
	if m.node != nil {
		assert.NoError(c.t, m.node.Close())
		<-m.ready
		m.node = nil
	}
}

// wipe crashes a machine, and gives it an empty disk.
func (c *listed) wipe(m *machine) {
	c.crash(m)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disks++
	m.disk = simlog.Disk{Storage: simlog.Storage(1000 + c.disks)}
}

// ask is one request for admission. The machine does not record the answer, as if that were lost.
func (c *listed) ask(admitter uint64, m *machine) raft.JoinResponse {
	diskID := m.disk.Storage
	a := probe.Parts(c.machines[admitter].node).Roster.Admit(raft.JoinRequest{Address: m.address, DiskID: diskID, Level: wire.Version})
	if a.Replica == 0 {
		return a
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if other, ok := c.storages[a.Replica]; ok {
		assert.Equal(c.t, other, diskID, "id %d was given to two storages", a.Replica)
	}
	if other, ok := c.ids[diskID]; ok {
		assert.Equal(c.t, other, a.Replica, "a repeated request got another id")
	}
	c.storages[a.Replica], c.ids[diskID] = diskID, a.Replica
	return a
}

// replace has a machine lose its disk, be admitted at the first request, and start.
func (c *listed) replace(admitter uint64, m *machine) {
	c.t.Helper()
	c.wipe(m)
	a := c.ask(admitter, m)
	require.NotZero(c.t, a.Replica, a.Reason)
	m.disk.Replica, m.disk.Replaces = a.Replica, a.Replaces
	c.start(m)
}

// votes returns for each group its members, and whether they vote.
func (c *listed) votes() (all []map[uint64]bool) {
	c.Each(func(s *simlog.Sim) {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		all = append(all, maps.Clone(s.Votes))
	})
	return all
}

// requireVoters waits until every group has these voters and no other member, and checks that it stays so.
func (c *listed) requireVoters(ids ...uint64) {
	c.t.Helper()
	voters := make(map[uint64]bool)
	for _, id := range ids {
		voters[id] = true
	}
	want := slices.Repeat([]map[uint64]bool{voters}, c.groups)
	for start := time.Now(); !assert.ObjectsAreEqual(want, c.votes()) && time.Since(start) < healingLimit; {
		simtest.Elapse(electionTimeout)
	}
	simtest.Elapse(3 * electionTimeout)
	require.Equal(c.t, want, c.votes())
}
