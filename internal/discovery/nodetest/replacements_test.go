package discovery_test

import (
	"encoding/json"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var replacements = flag.Int("replacements", members.RememberedIDs+40, "how many voters TestReplacementsLeaveNothingBehind replaces")

// A footprint counts what a replica remembers of other processes.
type footprint struct{ disks, processes, removed, peerStoreBytes, oldestBinding int }

func footprintOf(in *testcluster.Node) (f footprint) {
	t, parts := in.Cluster.T, probe.Parts(in.Node)
	parts.Local.Manager.Groups()[0].Machine.View(func(state lockfsm.View) {
		f.disks, f.processes = len(state.DiskIDs()), len(slices.Collect(state.Registry().Processes()))
	})
	memberships, err := parts.Roster.Memberships(testenv.Within(t, time.Minute))
	require.NoError(t, err)
	f.removed = len(memberships[0].Removed)
	data, err := os.ReadFile(filepath.Join(parts.Dir, "peers.json"))
	require.NoError(t, err)
	var store struct{ Pairs []struct{ Replica int } }
	require.NoError(t, json.Unmarshal(data, &store))
	f.peerStoreBytes, f.oldestBinding = len(data), store.Pairs[0].Replica
	return f
}

// Four instances live through all replacements, and one holds a lock. Every eighth voter is killed, and the others shut down.
func TestReplacementsLeaveNothingBehind(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		d.Configure = func(o *quorumlock.Options) { probe.Tune(o, 0, 200 /* snapshotEntries */) }
		veteran := d.Grow(5).Running()[0]
		hold, id, goroutines := veteran.Hold("held"), veteran.Status().ClusterID, runtime.NumGoroutine()
		var token fencing.Token
		for i := range *replacements {
			old := d.Running()[len(d.Running())-1] // more newcomers would wait for their votes
			if i%8 == 7 {
				d.Kill(old)
				d.Add(1)
			} else {
				require.NoError(t, d.Add(1)[0].Ready(testenv.Within(t, time.Minute)))
				d.Terminate(old)
			}
			require.NoError(t, os.RemoveAll(old.Options.Dir))
			d.AwaitHealthy(time.Minute)

			turn := d.Running()[len(d.Running())-1].Hold("turn")
			require.Greater(t, turn.Token(), token)
			token = turn.Token()
			require.NoError(t, turn.Release(testenv.Within(t, time.Minute)))
			require.NoError(t, hold.Err(), "replacement %d", i)
		}
		time.Sleep(90 * time.Second) // the engine keeps a goroutine for a minute after its last message to a peer
		d.AwaitHealthy(time.Minute)

		s := veteran.Status()
		require.Equal(t, id, s.ClusterID)
		require.Less(t, int(slices.Max(slices.Collect(maps.Keys(s.Voters)))), *replacements*11/10+quorumlock.MaxVoters)
		require.Less(t, runtime.NumGoroutine(), goroutines*11/10)
		for _, in := range d.Running() {
			f := footprintOf(in)
			t.Logf("%s: %+v", in.Name, f)
			require.LessOrEqual(t, f.disks, members.RememberedIDs+quorumlock.MaxVoters)
			require.LessOrEqual(t, f.processes, members.RememberedIDs+2*quorumlock.MaxVoters)
			require.LessOrEqual(t, f.removed, 2*members.RememberedIDs)
			require.LessOrEqual(t, f.peerStoreBytes, 32<<10)
			const snapshotLag = 32 // replacements
			require.Greater(t, f.oldestBinding, int(in.Status().ReplicaID)-members.RememberedIDs-snapshotLag)
		}
	})
}
