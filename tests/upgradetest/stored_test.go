//go:build unix

package upgradetest

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// stored is what outlives both the processes and, in a backup, the cluster: the last token of each name.
// Each name is also a job with a claimed tick.
type stored map[string]uint64

const claimedTick = 7

func store(t *testing.T, p *process) stored {
	t.Helper()
	s := make(stored)
	for _, name := range names("used/") {
		s[name] = p.nextToken(name)
		require.True(t, ask[bool](p, "Claim", protocol.Tick{Job: name, Tick: claimedTick}))
	}
	p.must("Acquire", protocol.Request{Name: "delayed", LockDelay: time.Hour})
	p.must("Release", ask[protocol.Hold](p, "Acquire", protocol.Request{Name: "kept", MinHold: time.Hour}))
	return s
}

// check expects that the process that stored s has not released anything since.
func (s stored) check(t *testing.T, p *process) {
	t.Helper()
	for name, token := range s {
		require.Greater(t, p.nextToken(name), token, name)
		require.False(t, ask[bool](p, "Claim", protocol.Tick{Job: name, Tick: claimedTick}), name)
		require.True(t, ask[bool](p, "Claim", protocol.Tick{Job: name, Tick: claimedTick + 1}), name)
	}
	p.requireBlocked("delayed")
	p.requireBlocked("kept")
}

func TestDirectories(t *testing.T) {
	t.Parallel()
	for _, old := range releases {
		for _, groups := range []int{1, 4} {
			for _, entries := range []uint64{0, snapshotEntries} {
				t.Run(fmt.Sprintf("%s/groups=%d/snapshots=%t", old.name, groups, entries > 0), func(t *testing.T) {
					t.Parallel()
					testDirectories(t, old, protocol.Replica{Groups: groups, SnapshotEntries: entries})
				})
			}
		}
	}
}

func testDirectories(t *testing.T, old *release, options protocol.Replica) {
	c := newCluster(t, options, 1, 2)
	c.start(t, old)
	holder := newReplica(t, options, 3) // it joins, so that the members are not those of the options
	holder.TTL = time.Hour
	c[0].must("Add", protocol.Member{ID: holder.ID, Address: holder.Address})
	cluster{holder}.start(t, old)
	c = append(c, holder)
	c.awaitMembers(t)
	c.awaitMaxLevel()
	state, hold := store(t, holder.process), holder.acquire("held")
	if options.SnapshotEntries > 0 {
		c.compact(t)
	}
	c.kill()

	for _, r := range c {
		info, err := datadir.Inspect(r.Dir)
		require.NoError(t, err)
		require.Len(t, info.Groups, options.Groups)
		for _, g := range info.Groups {
			require.Equal(t, options.SnapshotEntries > 0, g.Snapshot > 0, "%s: %+v", r.name, g)
		}
	}
	c[:2].start(t, current)
	c[:2].awaitMaxLevel() // without the holder, which was last seen with the old release
	c[0].requireSees(hold)
	c[1].requireSees(hold)
	c[2:].start(t, current)
	require.Greater(t, c[0].nextToken(hold.Name), hold.Token)
	c.awaitMembers(t)
	c.awaitMaxLevel()
	state.check(t, holder.process)
}

// In each release, a cluster stays at a low feature level until all of its members have started once.
func TestDirectoriesWithAMemberMissing(t *testing.T) {
	forReleasesSince(t, a7f6501, testDirectoriesWithAMemberMissing)
}

func testDirectoriesWithAMemberMissing(t *testing.T, old *release) {
	c := newCluster(t, protocol.Replica{Groups: 2, SnapshotEntries: snapshotEntries}, 1, 2, 3)
	majority, missing := c[:2], c[2:]
	majority.start(t, old)
	state := store(t, c[0].process)
	majority.compact(t)
	require.LessOrEqual(t, c[0].levels().InForce, 3)
	majority.kill()

	majority.start(t, current)
	majority.awaitMaxLevel()
	c[1].requireSees(c[0].acquire("fast/x"))
	missing.start(t, current)
	c.awaitMembers(t)
	state.check(t, c[2].process)
}

// backupTTL is short, since a restore waits that long.
const backupTTL = 5 * time.Second

// restore kills the only replica of a cluster, and returns two new clusters of one replica of version each: one from a
// backup that the source wrote, and one from a backup that the current code makes of its directory.
func restore(t *testing.T, source *replica, version *release) (restored cluster) {
	t.Helper()
	online, offline := filepath.Join(t.TempDir(), "online"), filepath.Join(t.TempDir(), "offline")
	source.must("Backup", online)
	source.kill()
	var saved bytes.Buffer
	require.NoError(t, backup.WriteDirectory(source.Dir, &saved))
	require.NoError(t, os.WriteFile(offline, saved.Bytes(), 0o600))
	for i, path := range []string{online, offline} {
		restored = append(restored, newCluster(t, protocol.Replica{Groups: source.Groups, TTL: backupTTL, Restore: path}, uint64(i+1))...)
	}
	restored.start(t, version)
	restored.awaitMaxLevel()
	return restored
}

// The current version restores the backups of all releases, and the last release restores those of the current version.
func TestBackups(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		from, to *release
		groups   int
		id       uint64
	}{
		{a7f6501, current, 1, 1}, {a7f6501, current, 4, largeID}, {cee3eef, current, 1, 1}, {cee3eef, current, 4, 1},
		{r0652077, current, 4, 1}, {r6691710f, current, 4, 1}, {r21f55865, current, 4, 1}, {afb84e41, current, 4, 1},
		{d59d7776, current, 4, 1}, {current, lastRelease, 1, 1},
	} {
		t.Run(fmt.Sprintf("%s to %s/groups=%d/id=%d", test.from.name, test.to.name, test.groups, test.id), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, protocol.Replica{Groups: test.groups, TTL: backupTTL}, test.id)
			c.start(t, test.from)
			c.awaitMaxLevel()
			state, hold := store(t, c[0].process), c[0].acquire("held")
			for _, r := range restore(t, c[0], test.to) {
				state.check(t, r.process)
				require.Greater(t, r.nextToken(hold.Name), hold.Token)
			}
		})
	}
}

// Release a7f6501 accepted addresses that are refused now. They stand in the directories, and only the options have to change.
func TestAddressesThatAreRefusedNow(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1}, 1, 2, 3)
	proper := maps.Clone(c[0].Members)
	for i, spelling := range []string{"0.0.0.0:", "127.0.0.1:0", "127.0.0.1:+"} {
		r := c[i]
		r.Listen, r.Address = r.Address, strings.Replace(r.Address, "127.0.0.1:", spelling, 1)
		r.Members[r.ID] = r.Address
	}
	c.start(t, a7f6501)
	state := store(t, c[0].process)
	c.kill()
	for _, r := range c {
		require.ErrorContains(t, r.open(t, current), fmt.Sprintf("Address %q", r.Address))
		r.kill()
		r.Address, r.Members = proper[r.ID], proper
	}
	c.start(t, current)
	c.awaitMembers(t)
	state.check(t, c[0].process)
}

// Release a7f6501 let callers lock the names that are now the locks of the fast tier's slots.
func TestNamesThatAreReservedNow(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 1, TTL: backupTTL, SnapshotEntries: snapshotEntries}, 1)
	c.start(t, a7f6501)
	for _, name := range names("fast tier/") {
		c[0].must("Acquire", protocol.Request{Name: name, LockDelay: time.Second})
	}
	state := store(t, c[0].process)
	c.compact(t)
	restored := restore(t, c[0], current)
	c.start(t, current)
	c.awaitMaxLevel()
	for _, r := range append(restored, c...) {
		state.check(t, r.process)
		r.requireSees(r.acquire("fast/x"))
	}
}
