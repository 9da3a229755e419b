// Package simtest opens real nodes over a simulated log, for tests of packages that stand
// above the API.
package simtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

// A Sim is a simulated cluster of five nodes.
type Sim struct {
	T       *testing.T
	Log     *simlog.Sim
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
	x := &Sim{T: t, Log: simlog.New(seed, 5), options: make(map[uint64]quorumlock.Options),
		nodes: make(map[uint64]*quorumlock.Node), skew: make(map[uint64]time.Duration)}
	members := make(map[uint64]string)
	for _, id := range x.Log.IDs() {
		members[id] = simlog.Address(id)
	}
	start := time.Now()
	for _, id := range x.Log.IDs() {
		o := quorumlock.Options{ReplicaID: id, Address: simlog.Address(id), Members: members, Dir: os.TempDir(), Owner: fmt.Sprintf("owner-%d", id)}
		if isBrisk {
			o.ElectionTimeout = 300 * time.Millisecond
			o.SessionTTL = 1500 * time.Millisecond
		}
		for _, f := range change {
			f(&o)
		}
		lab.InstallEngine(&o, x.Log.OpenReplica, func() time.Duration {
			x.mu.Lock()
			defer x.mu.Unlock()
			return time.Since(start) + time.Hour + x.skew[id]
		})
		x.options[id] = o
		x.Open(id)
	}
	for _, n := range x.nodes {
		require.NoError(t, n.Ready(t.Context()))
	}
	return x
}

// Node is the present incarnation of a replica.
func (x *Sim) Node(id uint64) *quorumlock.Node {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.nodes[id]
}

func (x *Sim) Cut(ids ...uint64)         { x.Log.Cut(ids...) }
func (x *Sim) Heal()                     { x.Log.Heal() }
func (x *Sim) MoveLeader()               { x.Log.MoveLeader() }
func (x *Sim) Pause(id uint64, yes bool) { x.Log.Pause(id, yes) }
func (x *Sim) Mute(id uint64, yes bool)  { x.Log.Mute(id, yes) }
func (x *Sim) CalmDown()                 { x.Log.Alter(func() { x.Log.Faults = simlog.Faults{} }); x.Log.Heal() }
func (x *Sim) RaftLeader() (leader uint64) {
	return x.Node(1).Status().Groups[0].Leader
}

// Sleep moves a node's trust clock on, as if its machine had been suspended.
func (x *Sim) Sleep(id uint64, d time.Duration) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.skew[id] += d
}

// Restart crashes a replica and opens it again.
func (x *Sim) Restart(id uint64) {
	if err := x.Node(id).Close(); err != nil {
		x.T.Errorf("close %d: %v", id, err)
	}
	x.Open(id)
}

func (x *Sim) Open(id uint64) {
	n, err := quorumlock.Open(x.options[id])
	require.NoError(x.T, err)
	x.mu.Lock()
	x.nodes[id] = n
	x.mu.Unlock()
}

// Trouble does one thing to the cluster.
func (x *Sim) Trouble(rng *rand.Rand) { x.Log.Trouble(rng, x.Restart) }

// Settled waits until nothing is left of any call and all replicas agree.
func (x *Sim) Settled() {
	x.T.Helper()
	left := x.leftOver()
	for until := time.Now().Add(time.Minute); left != "" && time.Now().Before(until); left = x.leftOver() {
		time.Sleep(10 * time.Millisecond) // in the bubble
	}
	require.Empty(x.T, left)
}

// leftOver tells what of any call is left, or in what the replicas differ.
func (x *Sim) leftOver() string {
	var first *lab.State
	for id, n := range x.nodes {
		in := lab.Look(n)
		if !in.Idle {
			return fmt.Sprintf("node %d has claims", id)
		}
		state := &in.Groups[0]
		switch {
		case n.Status().Groups[0].Locks != 0:
			return fmt.Sprintf("replica %d has locks", id)
		case first == nil:
			first = state
		case state.Applied != first.Applied:
			return fmt.Sprintf("one is at index %d, another at %d", first.Applied, state.Applied)
		case state.Bytes != first.Bytes:
			return fmt.Sprintf("states differ at index %d", state.Applied)
		}
	}
	return ""
}

func (x *Sim) Close() {
	for id, n := range x.nodes {
		if err := n.Close(); err != nil {
			x.T.Errorf("close %d: %v", id, err)
		}
	}
}

// Elapse lets d pass in the bubble.
func Elapse(d time.Duration) { time.Sleep(d) }

// Soon is a ctx for what must not take long.
func Soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}
