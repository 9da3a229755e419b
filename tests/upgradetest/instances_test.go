//go:build unix

package upgradetest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

func TestInstances(t *testing.T) {
	t.Parallel()
	t.Run("rolling update", testRollingUpdate)
	t.Run("founded by the last release", func(t *testing.T) { testMixedFounding(t, lastRelease, current) })
	t.Run("founded by current", func(t *testing.T) { testMixedFounding(t, current, lastRelease) })
}

// newInstances returns three listed instances that are not started yet. The first has the lowest address, so it is the founder.
func newInstances(t *testing.T, options protocol.Replica) cluster {
	options.ListFile = filepath.Join(t.TempDir(), "list")
	c := newCluster(t, options, 1, 2, 3) // the IDs only name the processes
	slices.SortFunc(c, func(a, b *replica) int { return strings.Compare(a.Address, b.Address) })
	c.list(t)
	return c
}

func (c cluster) addresses() (sorted []string) {
	for _, r := range c {
		sorted = append(sorted, r.Address)
	}
	slices.Sort(sorted)
	return sorted
}

// list makes c the answer of Discover.
func (c cluster) list(t *testing.T) {
	path := c[0].ListFile
	require.NoError(t, os.WriteFile(path+".new", []byte(strings.Join(c.addresses(), "\n")), 0o600))
	require.NoError(t, os.Rename(path+".new", path))
}

func (p *process) status() protocol.Status {
	p.t.Helper()
	return ask[protocol.Status](p, "Status", none)
}

// awaitVoters waits until the instances of c are the voters of one cluster, and returns its ID.
func (c cluster) awaitVoters(t *testing.T) (id string) {
	t.Helper()
	testenv.Eventually(t, "all instances vote in one cluster", func() bool {
		id = c[0].status().ClusterID
		for _, r := range c {
			if s := r.status(); id == "" || s.ClusterID != id || !s.Voting {
				return false
			}
		}
		var voters []string
		for _, m := range c[0].members() {
			if m.Voting {
				voters = append(voters, m.Address)
			}
		}
		slices.Sort(voters)
		return slices.Equal(voters, c.addresses())
	})
	return id
}

// testRollingUpdate replaces instances as a Deployment does, while all of them lock: a successor starts at a new
// address, and once it is ready, its predecessor shuts down and leaves the list. The first one is rolled back once.
// After the update, all are rolled back. Each instance holds one lock from its start until it is replaced.
func testRollingUpdate(t *testing.T) {
	t.Parallel()
	c := newInstances(t, protocol.Replica{Groups: 2, SnapshotEntries: snapshotEntries})
	c.start(t, lastRelease)
	id := c.awaitVoters(t)
	load, contended := newCallers(t), []string{"a", "b", "fast/a"}
	holds := make(map[*replica]protocol.Hold)
	startLocking := func(r *replica) {
		holds[r] = r.acquire("held by " + r.Address)
		load.start(r.process, contended...)
	}
	for _, r := range c {
		startLocking(r)
	}
	replace := func(i int, version *release) {
		successor := newReplica(t, c[i].Replica, c[i].ID+uint64(len(c)))
		append(cluster{successor}, c...).list(t)
		cluster{successor}.start(t, version)
		startLocking(successor)
		c[i].must("Release", holds[c[i]])
		delete(holds, c[i])
		c[i].shutdown()
		c[i] = successor
		c.list(t)

		since := time.Now()
		for _, r := range c {
			load.awaitProgress(since, r.process, contended...)
		}
		for r, hold := range holds {
			successor.requireSees(hold)
			r.must("Validate", hold)
		}
	}
	replace(0, current)
	replace(0, lastRelease)
	for i := range c {
		replace(i, current)
	}
	require.Equal(t, id, c.awaitVoters(t), "a new cluster was founded")
	c.awaitMaxLevel()
	for i := range c {
		replace(i, lastRelease)
	}
	require.Equal(t, id, c.awaitVoters(t), "a new cluster was founded in the rollback")
	load.audit()
}

// testMixedFounding founds two clusters. The second takes its state from the only survivor, which runs the other release.
func testMixedFounding(t *testing.T, founder, other *release) {
	t.Parallel()
	c := newInstances(t, protocol.Replica{Groups: 1})
	majority, survivor := c[:2], c[2]
	require.NoError(t, survivor.open(t, other))
	majority.start(t, founder)
	first := c.awaitVoters(t)
	state, hold := store(t, c[0].process), survivor.acquire("held")
	c[0].requireSees(hold)
	testenv.Eventually(t, "the survivor has the state", func() bool { return survivor.status().Token >= hold.Token })

	majority.kill()
	for _, r := range majority {
		r.Dir = t.TempDir()
	}
	majority.start(t, founder)
	next := c[0].acquire(hold.Name)
	require.Error(t, survivor.call("Remaining", hold, nil), "two holders")
	require.Greater(t, next.Token, hold.Token)
	require.NotEqual(t, first, c.awaitVoters(t))
	require.Contains(t, string(survivor.child.ReadLog()), "bootstrapping a new cluster", "a process in its first minute defers to an older one")
	survivor.must("Ready", none)
	survivor.requireSees(next)
	state.check(t, survivor.process)
}
