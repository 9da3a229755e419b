// Package simtest opens real nodes over a simulated log, for tests. It also has the checks and options that
// tests of real clusters share with them.
package simtest

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A Sim is a simulated log with nodes over it. It keeps the nodes that New opens: Node, Sleep, Restart, Reopen,
// Trouble, RaftLeader, Settled and Close are about these.
type Sim struct {
	*simlog.Sim
	t       *testing.T
	options map[uint64]quorumlock.Options

	mu    sync.Mutex
	nodes map[uint64]*quorumlock.Node
	skew  map[uint64]time.Duration // by which a node's trust clock is ahead: it slept
}

// SeedVar is the environment variable that replays a seed.
const SeedVar = testenv.SeedVar

// Seeds is simlog.Seeds.
func Seeds(t *testing.T, n int) []uint64 { return simlog.Seeds(t, n) }

// New opens five nodes over a simulated log. It is to be called in a bubble of
// testing/synctest, and closed in it. Brisk nodes have short sessions.
func New(t *testing.T, seed uint64, isBrisk bool, change ...func(*quorumlock.Options)) *Sim {
	s := &Sim{Sim: simlog.New(seed, 5), t: t, options: make(map[uint64]quorumlock.Options),
		nodes: make(map[uint64]*quorumlock.Node), skew: make(map[uint64]time.Duration)}
	for _, id := range s.IDs() {
		o := s.Options(id)
		if isBrisk {
			Fleeting(&o)
		}
		for _, f := range change {
			f(&o)
		}
		awake := probe.LeaseClock(o)
		probe.SetLeaseClock(&o, func() time.Duration {
			s.mu.Lock()
			defer s.mu.Unlock()
			return awake() + s.skew[id]
		})
		s.options[id] = o
		s.Reopen(id)
	}
	for _, n := range s.nodes {
		require.NoError(t, n.Ready(t.Context()))
	}
	return s
}

// Node is the present incarnation of a replica.
func (s *Sim) Node(id uint64) *quorumlock.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nodes[id]
}

// CalmDown ends all faults.
func (s *Sim) CalmDown() {
	s.Alter(func() { s.Faults = simlog.Faults{} })
	s.Heal()
}

// RaftLeader is the leader of the first group, as replica 1 knows it.
func (s *Sim) RaftLeader() (leader uint64) {
	return s.Node(1).Status().Groups[0].Leader
}

// Sleep moves a node's trust clock on, as if its machine had been suspended.
func (s *Sim) Sleep(id uint64, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.skew[id] += d
}

// Restart crashes a replica and opens it again.
func (s *Sim) Restart(id uint64) {
	if err := s.Node(id).Close(); err != nil {
		s.t.Errorf("close %d: %v", id, err)
	}
	s.Reopen(id)
}

// Reopen opens a replica that is closed.
func (s *Sim) Reopen(id uint64) {
	n := s.Open(s.t, s.options[id])
	s.mu.Lock()
	s.nodes[id] = n
	s.mu.Unlock()
}

// Trouble does one thing to the cluster.
func (s *Sim) Trouble(rng *rand.Rand) { s.Sim.Trouble(rng, s.Restart) }

// Settled waits until nothing is left of any call and all replicas agree.
func (s *Sim) Settled() {
	s.t.Helper()
	Settled(s.t, s.nodes)
}

// Close closes all nodes.
func (s *Sim) Close() {
	for id, n := range s.nodes {
		if err := n.Close(); err != nil {
			s.t.Errorf("close %d: %v", id, err)
		}
	}
}

// Elapse lets d pass in the bubble.
func Elapse(d time.Duration) { time.Sleep(d) }

// Soon is a ctx for what must not take long.
func Soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	_ = cancel // it ends with the test, and t.Cleanup would record a stack for each call
	return ctx
}
