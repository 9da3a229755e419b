package simtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// GoesOn takes and frees a lock on every node. A node whose session was lost in what
// went before may say so once.
func GoesOn(t testing.TB, nodes map[uint64]*quorumlock.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	for id, n := range nodes {
		nothing := func(context.Context, fencing.Token) error { return nil }
		err := n.Do(ctx, "goes on", nothing)
		if errors.Is(err, quorumlock.ErrSessionExpired) {
			err = n.Do(ctx, "goes on", nothing)
		}
		require.NoError(t, err, "replica %d", id)
	}
}

// Settled waits until nothing is left of any call, here or in the state, and all
// replicas have the same state at the same index.
func Settled(t testing.TB, nodes map[uint64]*quorumlock.Node) {
	t.Helper()
	var left string
	defer func() {
		if left != "" {
			t.Error(left)
		}
	}()
	testenv.Eventually(t, "no claim on any node, one state on all", func() bool {
		left = leftOver(nodes)
		return left == ""
	})
}

// leftOver tells what of any call is left, or in what the replicas differ.
func leftOver(nodes map[uint64]*quorumlock.Node) string {
	var first []probe.State
	for id, n := range nodes {
		if wrong := probe.Miscounted(n); wrong != "" {
			return fmt.Sprintf("node %d: %s", id, wrong)
		}
		in := probe.Look(n)
		if !in.Idle {
			return fmt.Sprintf("node %d is not idle", id)
		}
		if first == nil {
			first = in.Groups
		}
		for group, state := range in.Groups {
			switch locks, claims := inUse(n, group); {
			case locks != 0 || claims != 0:
				return fmt.Sprintf("replica %d at index %d: %d locks, %d claims", id, state.Applied, locks, claims)
			case state.Applied != first[group].Applied:
				return fmt.Sprintf("one is at index %d, another at %d", first[group].Applied, state.Applied)
			case state.Bytes != first[group].Bytes:
				return fmt.Sprintf("states differ at index %d", state.Applied)
			}
		}
	}
	return ""
}

// inUse counts the locks, and the holds and waits, in a group's state as a node has applied it.
func inUse(n *quorumlock.Node, group int) (locks, claims int) {
	probe.View(n, group, func(state lockfsm.View) {
		locks = state.Locks()
		for p := range state.Registry().Processes() {
			for s := range p.Sessions() {
				holds, waits := state.Counts(s.ID)
				claims += holds + waits
			}
		}
	})
	return locks, claims
}

// AwaitReady waits until every node is ready. A group reaches its feature level earlier, when its first replica boots.
func AwaitReady(t *testing.T, nodes map[uint64]*quorumlock.Node) {
	t.Helper()
	for id, n := range nodes {
		require.NoError(t, n.Ready(testenv.Within(t, time.Minute)), "replica %d", id)
	}
}

// AwaitFeatureLevel waits until every group of every node has reached a feature level.
func AwaitFeatureLevel(t testing.TB, nodes map[uint64]*quorumlock.Node, level byte) {
	t.Helper()
	for id, n := range nodes {
		for group := range probe.Options(n).Groups {
			testenv.Eventually(t, fmt.Sprintf("replica %d reaches level %d", id, level), func() (reached bool) {
				probe.View(n, group, func(state lockfsm.View) { reached = state.FeatureLevel() >= level })
				return reached
			})
		}
	}
}

// CounterOf is the token counter of the first group, as a node has applied it.
func CounterOf(n *quorumlock.Node) (counter fencing.Token) {
	probe.View(n, 0, func(state lockfsm.View) { counter = state.Token() })
	return counter
}

// Invalid is an error about one argument or option.
func Invalid(what string) error { return &quorumlock.InvalidError{What: what} }

// AwaitWaiters waits until so many wait in the queue for a name.
func AwaitWaiters(t *testing.T, n *quorumlock.Node, name string, waiters int) {
	t.Helper()
	testenv.Eventually(t, fmt.Sprintf("%d wait for %q", waiters, name), func() bool {
		synctest.Wait()
		info, err := n.Describe(Soon(t), name)
		require.NoError(t, err)
		return len(info.Waiters) == waiters
	})
}

// LeastRemaining lets time pass, and returns the least that was left of any of the holds meanwhile.
func LeastRemaining(holds []*quorumlock.Hold, d time.Duration) time.Duration {
	least := time.Hour
	for end := time.Now().Add(d); time.Now().Before(end); Elapse(50 * time.Millisecond) {
		for _, h := range holds {
			least = min(least, h.Remaining())
		}
	}
	return least
}

// LevelsInForce returns the distinct feature levels of nodes, in ascending order.
func LevelsInForce(nodes map[uint64]*quorumlock.Node) (levels []int) {
	for _, n := range nodes {
		levels = append(levels, n.Status().Level)
	}
	slices.Sort(levels)
	return slices.Compact(levels)
}

// MachineOf returns the state machine of a replica's first group.
// MachineOf is the state machine of the first group, as the simulated log drives it.
func MachineOf(n *quorumlock.Node) raft.StateMachine {
	return probe.Engine(n, 0).(*simlog.Replica).M
}

// SnapshotOf returns a snapshot of MachineOf.
func SnapshotOf(t *testing.T, n *quorumlock.Node) []byte {
	var b bytes.Buffer
	require.NoError(t, MachineOf(n).Snapshot()(&b, nil))
	return b.Bytes()
}
