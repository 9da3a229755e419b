package replica

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// refusedAsCopy waits until the replica is told that its directory is an old copy.
func (c *replicas) refusedAsCopy(id uint64) {
	c.t.Helper()
	require.ErrorIs(c.t, nextOf(c.t, c.running[id].refused), errs.ErrWiped)
	require.Empty(c.t, c.running[id].snapshotOfList(), "what it has applied it may have told someone")
}

// A directory that was put back to an older state is refused at each of its starts, those
// after starts at which nobody could be reached too, whoever of the peers is there, and
// after the peers were started again. The original comes back as if nothing had been.
func TestReplicaSetBack(t *testing.T) { synctest.Test(t, testReplicaSetBack) }

func testReplicaSetBack(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	f := lab.NewPeerFaults(1)
	c.faults(f)
	c.openAll()
	c.leader()
	c.close(3)
	backup := testenv.CopyOf(t, c.options[3].Dir) // it has applied nothing
	c.open(3)
	c.propose(3, "one")
	c.converge(1)
	c.close(3)
	original := c.options[3].Dir
	c.change(3, func(o *Config) { o.Dir = backup })
	alone := func(starts int) {
		f.Isolate(3)
		for range starts {
			testenv.Pardon(t, backup)
			c.open(3)
			c.close(3)
		}
		f.Reconnect()
	}
	start := func() {
		testenv.Pardon(t, backup)
		c.open(3)
		c.refusedAsCopy(3)
		c.close(3)
		_, err := c.tryOpen(3)
		require.ErrorIs(t, err, errs.ErrWiped, "what it was told is in its directory")
		require.ErrorContains(t, err, "old copy")
		require.ErrorContains(t, err, rejectionName)
		require.Equal(t, 1, strings.Count(err.Error(), errs.ErrWiped.Error()), "%v", err)
	}
	for range 3 { // as a supervisor does with a process that fails
		start()
	}
	alone(4)
	start()
	for _, down := range []uint64{1, 2} {
		c.close(down)
		start()
		c.open(down)
		start()
	}
	c.propose(1, "without it")
	require.Empty(t, c.running[1].refused)
	require.Empty(t, c.running[2].refused)

	c.change(3, func(o *Config) { o.Dir = original })
	c.open(3)
	c.propose(3, "as it was")
	c.converge(3)
	require.Empty(t, c.running[3].refused)
}

// A copy that is started beside the original, at another address, is refused, again and
// again, and the original goes on with the connections that it has and with new ones.
func TestReplicaCopiedWhileItRuns(t *testing.T) { synctest.Test(t, testReplicaCopiedWhileItRuns) }

func testReplicaCopiedWhileItRuns(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.leader()
	backup := testenv.CopyOf(t, c.options[3].Dir) // of its first start, while that runs
	c.close(3)
	c.open(3)
	c.propose(3, "one")
	c.converge(1)
	for _, id := range []uint64{1, 2} {
		c.frames(3, id) // so both have its present start on record
	}
	original, running := c.options[3], c.running[3]
	for range 3 {
		delete(c.running, 3)
		testenv.Pardon(t, backup)
		c.change(3, func(o *Config) { o.Dir, o.Address, o.Members = backup, testenv.FreeAddresses(t, 1)[0], nil })
		c.open(3)
		c.refusedAsCopy(3)
		c.close(3)
		c.running[3], c.options[3] = running, original
		c.propose(3, "undisturbed")
		require.Empty(t, running.refused)
	}
	c.close(1)
	c.propose(3, "in a majority of two")
	c.open(1)
	c.propose(1, "with all")
	require.Empty(t, running.refused)
}

// A copy that was taken within the present start goes through that start. It is refused while
// the original answers, by the peers that follow with it and that have no connection with it
// as by the leader, and nothing that the original acknowledged is lost.
func TestReplicaCopiedWithinAStart(t *testing.T) { synctest.Test(t, testReplicaCopiedWithinAStart) }

func testReplicaCopiedWithinAStart(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	leader := c.leader()
	id := leader%3 + 1
	c.propose(leader, "before")
	c.converge(1)
	backup := testenv.CopyOf(t, c.options[id].Dir) // while it runs, and nothing is written
	c.propose(id, "after")
	c.converge(2)
	original, running := c.options[id], c.running[id]
	for range 3 {
		delete(c.running, id)
		testenv.Pardon(t, backup)
		c.change(id, func(o *Config) { o.Dir, o.Address, o.Members = backup, testenv.FreeAddresses(t, 1)[0], nil })
		c.open(id)
		err := nextOf(t, c.running[id].refused)
		require.ErrorIs(t, err, errs.ErrWiped)
		require.ErrorContains(t, err, "whose original runs")
		c.close(id)
		_, err = c.tryOpen(id)
		require.ErrorIs(t, err, errs.ErrWiped, "what it was told is in its directory")
		c.running[id], c.options[id] = running, original
		c.propose(id, "undisturbed")
		require.Empty(t, running.refused)
	}
	c.close(leader)
	c.propose(id, "in a majority of two")
	c.converge(6)
	require.Empty(t, running.refused)
	c.close(id)
	c.open(id)
	c.propose(id, "as it was, after its next start")
	c.converge(7)
}

// Where the log alone is put back, as in place of one that was damaged, the starts of the
// directory are the latest, so no peer sees it. The replica does.
func TestReplicaLogSetBack(t *testing.T) { synctest.Test(t, testReplicaLogSetBack) }

func testReplicaLogSetBack(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.propose(3, "one")
	c.converge(1)
	c.close(3)
	log := filepath.Join(c.options[3].Dir, dragonboatDirName)
	put := func(from string) {
		require.NoError(t, os.RemoveAll(log))
		require.NoError(t, os.CopyFS(log, os.DirFS(from)))
	}
	older := testenv.CopyOf(t, log)
	c.open(3)
	c.propose(3, "two")
	c.converge(2)
	c.close(3)
	latest := testenv.CopyOf(t, log)
	put(older)
	for range 3 {
		_, err := c.tryOpen(3)
		require.ErrorIs(t, err, errs.ErrWiped)
		require.ErrorContains(t, err, "was written at boot 1")
	}
	put(latest)
	c.open(3)
	c.propose(3, "three")
	c.converge(3)
	c.close(3)

	// A start that was cut short before it was counted.
	require.NoError(t, os.WriteFile(filepath.Join(log, logStampName), []byte("4 7\n"), 0o600))
	c.open(3)
	require.EqualValues(t, 4, c.running[3].Epoch)
}
