//go:build unix

package upgradetest

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// snapshotEntries is the distance between snapshots in the tests that want some.
const snapshotEntries = 20

// A replica is a directory, its options, and the process that ran it last.
type replica struct {
	protocol.Replica
	*process
}

// newReplica returns a replica that joins, unless it is given Members.
func newReplica(t *testing.T, options protocol.Replica, id uint64) *replica {
	addresses := testenv.FreeAddresses(t, 2)
	options.ID, options.Dir, options.Address, options.ClientAddress = id, t.TempDir(), addresses[0], addresses[1]
	return &replica{Replica: options}
}

func (r *replica) open(t *testing.T, version *release) error {
	r.process = spawn(t, version, fmt.Sprint("replica ", r.ID))
	return r.call("Open", r.Replica, nil)
}

// restart is one step of a rolling restart.
func (r *replica) restart(t *testing.T, version *release) {
	t.Helper()
	r.shutdown()
	cluster{r}.start(t, version)
}

// snapshots returns the index of each group's newest snapshot, for the groups that have one.
func (r *replica) snapshots(t *testing.T) map[int]uint64 {
	// A snapshot gets this name once it is complete.
	dirs, err := filepath.Glob(filepath.Join(r.Dir, "engine/*/*/snapshot-part-*/snapshot-*/snapshot-"+strings.Repeat("?", 16)))
	require.NoError(t, err)
	newest := make(map[int]uint64)
	for _, dir := range dirs {
		var group int
		var id, index uint64
		_, err := fmt.Sscanf(filepath.Base(filepath.Dir(dir))+"/"+filepath.Base(dir), "snapshot-%d-%d/snapshot-%X", &group, &id, &index)
		require.NoError(t, err)
		newest[group] = max(newest[group], index)
	}
	return newest
}

type cluster []*replica

// newCluster returns initial members that are not started yet.
func newCluster(t *testing.T, options protocol.Replica, ids ...uint64) (c cluster) {
	options.Members = make(map[uint64]string)
	for _, id := range ids {
		r := newReplica(t, options, id)
		options.Members[id] = r.Address
		c = append(c, r)
	}
	return c
}

func (c cluster) start(t *testing.T, version *release) {
	t.Helper()
	for _, r := range c {
		require.NoError(t, r.open(t, version))
	}
	for _, r := range c {
		r.must("Ready", none)
	}
}

func (c cluster) kill() {
	for _, r := range c {
		r.kill()
	}
}

func (c cluster) awaitMaxLevel() {
	for _, r := range c {
		r.awaitMaxLevel()
	}
}

// awaitMembers waits until each replica knows all of c as voters, and no other member.
func (c cluster) awaitMembers(t *testing.T) {
	t.Helper()
	var want []protocol.Member
	for _, r := range c {
		want = append(want, protocol.Member{ID: r.ID, Address: r.Address, Voting: true})
	}
	slices.SortFunc(want, func(a, b protocol.Member) int { return cmp.Compare(a.ID, b.ID) })
	for _, r := range c {
		testenv.Eventually(t, fmt.Sprint(r.name, " lists ", want), func() bool { return slices.Equal(want, r.members()) })
	}
}

// compact locks until snapshots cover the present state in every group of every replica. It waits for three:
// the first may have been begun before, and the last may not be recorded in the log yet.
func (c cluster) compact(t *testing.T) {
	t.Helper()
	for range 3 {
		before := make([]map[int]uint64, len(c))
		for i, r := range c {
			before[i] = r.snapshots(t)
		}
		testenv.Eventually(t, "a new snapshot in every group", func() bool {
			for _, name := range names("filler/") {
				c[0].nextToken(name)
			}
			for i, r := range c {
				newer := r.snapshots(t)
				maps.DeleteFunc(newer, func(group int, index uint64) bool { return index <= before[i][group] })
				if len(newer) < r.Groups {
					return false
				}
			}
			return true
		})
	}
}

func (c cluster) urls() (urls []string) {
	for _, r := range c {
		urls = append(urls, "http://"+r.ClientAddress)
	}
	return urls
}

// names returns enough names to spread over four groups.
func names(prefix string) (all []string) {
	for i := range 16 {
		all = append(all, fmt.Sprint(prefix, i))
	}
	return all
}
