package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	// Tests that write large entries stay under so many, so that all their snapshots are due by bytes.
	manyEntries = 1000
	byteLimit   = manyEntries * bytesPerEntry
	largeEntry  = byteLimit / 20
)

// write commits count large entries in a group, which add little to its state.
func (c *replicas) write(id uint64, group, count int) {
	c.t.Helper()
	for i := range count {
		cmd := fmt.Sprint(i) + strings.Repeat(padding, largeEntry)
		require.NoError(c.t, testenv.ProposeAgain(c.t.Context(), c.running[id].host.Group(group), cmd))
		synctest.Wait() // for a snapshot that is due
	}
}

// logBytes returns the size of the entries that a replica keeps of a group.
func (c *replicas) logBytes(id uint64, group int) int64 {
	log := c.running[id].host.(*Replica).transport.logStore
	last, _ := log.Last(shardIDOf(group), id)
	return log.Size(shardIDOf(group), id, 0, last)
}

// proposeUntilCompacted proposes until no running replica keeps the entry that follows the current end of the log, so
// that a replica which is away now needs a snapshot. It returns the number of proposals. Counting snapshots would not
// do, since a leader may keep the entries for a follower that it last caught up with a snapshot.
func (c *replicas) proposeUntilCompacted(proposer uint64) (proposals int) {
	c.t.Helper()
	var next uint64
	for id, r := range c.running {
		last, _ := r.host.(*Replica).transport.logStore.Last(firstShardID, id)
		next = max(next, last+1)
	}
	deadline := time.Now().Add(enough)
	for id, r := range c.running {
		log := r.host.(*Replica).transport.logStore
		for last := uint64(0); last < next || log.Size(firstShardID, id, 0, next) > 0; last, _ = log.Last(firstShardID, id) {
			require.True(c.t, time.Now().Before(deadline), "replica %d still keeps entry %d", id, next)
			c.propose(proposer, "x")
			proposals++
		}
	}
	return proposals
}

func (c *replicas) segments(id uint64) (n int) {
	require.NoError(c.t, filepath.WalkDir(c.options[id].Dir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Base(filepath.Dir(path)) == raftlog.Directory && filepath.Ext(path) == ".log" {
			n++
		}
		return err
	}))
	return n
}

func (r *testReplica) restores() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.restored
}

func (r *testReplica) snapshotNow(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), enough)
	defer cancel()
	_, err := r.host.(*Replica).host.SyncRequestSnapshot(ctx, shardIDOf(0), dragonboat.SnapshotOption{OverrideCompactionOverhead: true, CompactionOverhead: 20_000})
	require.NoError(t, err)
}

func TestLogIsCompactedByBytes(t *testing.T) { synctest.Test(t, testLogIsCompactedByBytes) }

func testLogIsCompactedByBytes(t *testing.T) {
	c := newSimulatedReplicas(t, 3, snapshotEvery(manyEntries))
	c.openAll()
	leader := c.leader()
	for i := range 70 {
		c.write(leader, 0, 1)
		for id := range c.running {
			require.Less(t, c.logBytes(id, 0), int64(byteLimit*3/2), "replica %d", id)
			if i > 5 {
				require.Greater(t, c.logBytes(id, 0), int64(byteLimit/5), "replica %d keeps no tail", id)
			}
		}
	}
	want := c.converge(70)
	for id := range c.options {
		require.Equal(t, 3, c.running[id].saves(), "replica %d", id)
		require.Zero(t, c.running[id].restores(), "replica %d", id)
	}
	for id := range c.options {
		c.close(id)
	}
	c.openAll()
	require.Equal(t, want, c.converge(70))
}

// The groups share the bytes, and one that is idle does not keep the segments of a busy one.
func TestGroupsShareTheLog(t *testing.T) { synctest.Test(t, testGroupsShareTheLog) }

func testGroupsShareTheLog(t *testing.T) {
	c := newSimulatedReplicas(t, 1, snapshotEvery(manyEntries), func(o *Config) { o.Groups = 4 })
	c.openAll()
	for group := range 3 {
		c.write(1, group, 4) // too few for a snapshot
	}
	c.write(1, 3, 150) // 19 segments
	require.Less(t, c.logBytes(1, 3), int64(byteLimit/2))
	require.LessOrEqual(t, c.segments(1), 10)
	want := c.converge(4)
	c.close(1)
	c.open(1)
	require.Equal(t, want, c.converge(4))
}

func TestLargeStateIsSavedRarely(t *testing.T) { synctest.Test(t, testLargeStateIsSavedRarely) }

func testLargeStateIsSavedRarely(t *testing.T) {
	c := newSimulatedReplicas(t, 1, snapshotEvery(manyEntries))
	c.openAll()
	c.propose(1, strings.Repeat("s", byteLimit*11/10))
	c.settle()
	require.Equal(t, 1, c.running[1].saves())
	c.write(1, 0, 40)
	c.close(1) // the next life knows the size, too
	c.open(1)
	c.write(1, 0, 40)
	require.Zero(t, c.running[1].saves(), "before the log has four times the size of the state")
	c.write(1, 0, 15)
	require.Equal(t, 1, c.running[1].saves())
}

// A log that was written without a limit on its bytes is replayed whole, and compacted without a new entry.
func TestLongLogIsCompactedAtTheStart(t *testing.T) {
	for name, snapshot := range map[string]bool{"entries to replay": false, "tail of a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testLongLogIsCompactedAtTheStart(t, snapshot) })
		})
	}
}

func testLongLogIsCompactedAtTheStart(t *testing.T, snapshot bool) {
	c := newSimulatedReplicas(t, 1)
	c.openAll()
	c.write(1, 0, 150)
	if snapshot {
		c.running[1].snapshotNow(t) // which keeps 20,000 entries
	}
	want := c.converge(150)
	require.Greater(t, c.segments(1), 15)
	c.close(1)

	c.change(1, snapshotEvery(manyEntries))
	c.open(1)
	require.Equal(t, want, c.converge(150))
	require.Less(t, c.logBytes(1, 0), int64(byteLimit*3/2))
	require.LessOrEqual(t, c.segments(1), 10)
}

// away is the replica that falls behind, in a cluster that replica 1 leads.
const away = 3

// slowChunks calls wait before it writes the frame of a part of a snapshot.
type slowChunks struct {
	net.Conn
	wait func()
}

func (c slowChunks) Write(b []byte) (int, error) {
	const header = 12 // see internal/engine/peer; a long payload is written apart from it
	begins := len(b) == header || len(b) > header && len(b) == header+int(binary.BigEndian.Uint32(b[4:]))
	if begins && peer.Kind(b[3]) == kindChunk {
		c.wait()
	}
	return c.Conn.Write(b)
}

// newLaggingReplicas returns a cluster in which away is down. onChunk delays the parts of snapshots.
func newLaggingReplicas(t *testing.T, onChunk func()) *replicas {
	c := newSimulatedReplicas(t, 3, snapshotEvery(manyEntries))
	for id := range c.options {
		c.change(id, func(o *Config) {
			o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := c.network.Dial(ctx, address)
				return slowChunks{conn, onChunk}, err
			}
		})
	}
	c.openAll()
	require.NoError(t, c.running[c.leader()].Transfer(t.Context(), 1))
	c.write(1, 0, 1)
	c.converge(1)
	c.close(away)
	return c
}

// leaveBehind compacts the log past away, which takes that it has been silent for long.
func (c *replicas) leaveBehind() {
	time.Sleep(silentFollowerTimeouts * electionTimeout)
	c.write(1, 0, 30)
	require.Less(c.t, c.logBytes(1, 0), int64(byteLimit), "a replica that is down keeps the log")
}

// load writes an entry in each 20 ms, so that a snapshot is due in each 400.
func (c *replicas) load(count int) {
	for range count {
		c.write(1, 0, 1)
		time.Sleep(20 * time.Millisecond)
	}
}

func TestShortAbsenceNeedsNoSnapshot(t *testing.T) { synctest.Test(t, testShortAbsenceNeedsNoSnapshot) }

func testShortAbsenceNeedsNoSnapshot(t *testing.T) {
	c := newLaggingReplicas(t, func() {})
	c.write(1, 0, 50)
	require.Equal(t, 2, c.running[1].saves())
	c.open(away)
	c.converge(51)
	require.Zero(t, c.running[away].restores())
}

// A snapshot is under way for longer than the leader takes to make the next one.
func TestFollowerCatchesUpUnderLoad(t *testing.T) { synctest.Test(t, testFollowerCatchesUpUnderLoad) }

func testFollowerCatchesUpUnderLoad(t *testing.T) {
	c := newLaggingReplicas(t, func() { time.Sleep(700 * time.Millisecond) })
	c.leaveBehind()
	c.open(away)
	c.load(150)
	require.Equal(t, 1, c.running[away].restores())
	require.Equal(t, c.running[1].snapshotOfList(), c.running[away].snapshotOfList())
	require.Less(t, c.logBytes(1, 0), int64(byteLimit*3/2), "the log is short again")
}

// The same with small entries, whose number makes a snapshot due.
func TestFollowerCatchesUpUnderManyEntries(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingReplicas(t, func() { time.Sleep(1500 * time.Millisecond) })
		c.leaveBehind()
		c.open(away)
		before := c.running[1].saves()
		for range 4 * manyEntries {
			require.NoError(t, testenv.ProposeAgain(t.Context(), c.running[1].host.Group(0), "small"))
			time.Sleep(time.Millisecond)
		}
		c.settle()
		require.GreaterOrEqual(t, c.running[1].saves()-before, 3)
		require.Equal(t, 1, c.running[away].restores())
		require.Equal(t, c.running[1].snapshotOfList(), c.running[away].snapshotOfList())
	})
}

func TestStuckFollowerKeepsABoundedLog(t *testing.T) {
	synctest.Test(t, testStuckFollowerKeepsABoundedLog)
}

func testStuckFollowerKeepsABoundedLog(t *testing.T) {
	stuck := make(chan struct{})
	defer close(stuck)
	c := newLaggingReplicas(t, func() { <-stuck })
	c.leaveBehind()
	c.open(away)
	var longest int64
	for range 150 {
		c.load(1)
		longest = max(longest, c.logBytes(1, 0))
	}
	require.Greater(t, longest, int64(2*byteLimit), "nothing was kept for the follower")
	require.Less(t, longest, int64(byteLimit*9/2))
}

func TestSimulatedPowerLossDuringASnapshot(t *testing.T) {
	synctest.Test(t, testSimulatedPowerLossDuringASnapshot)
}

func testSimulatedPowerLossDuringASnapshot(t *testing.T) {
	c, disk := newSimulatedReplicas(t, 1, snapshotEvery(manyEntries)), lab.NewDisk()
	var first *testReplica
	power := new(lab.PowerSwitch)
	c.change(1, func(o *Config) {
		o.Disk, o.WrapFiles, o.OnClose = disk, power.Wrap, func() {
			power.Off()
			disk.PowerOff()
			first.snapshotNow(t)
		}
	})
	c.open(1)
	first = c.running[1]
	c.write(1, 0, 30)
	want := c.converge(30)
	c.close(1)
	require.Equal(t, 2, first.saves())

	disk.PowerOn()
	c.change(1, func(o *Config) { o.OnClose = nil })
	c.open(1)
	require.Equal(t, want, c.converge(30))
}
