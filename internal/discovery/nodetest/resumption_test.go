package discovery_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// restart crashes instances, and starts them on their directories after the gap.
func restart(d *testcluster.Cluster, gap time.Duration, instances ...*testcluster.Node) {
	instances = slices.Clone(instances)
	d.Crash(instances...)
	time.Sleep(gap)
	for _, in := range instances {
		in.Start()
	}
}

// reboot gives the machine of an instance that has ended a new boot, after which it resumes nothing.
func reboot(in *testcluster.Node) *testcluster.Node {
	in.BootID += "'"
	return in
}

func TestRestartKeepsTheCluster(t *testing.T) {
	testenv.SkipSlow(t)
	for _, tt := range []struct {
		size, dead, restarted int
		gap                   time.Duration
	}{
		{size: 1, restarted: 1, gap: 2 * time.Second},
		{size: 2, restarted: 1, gap: time.Minute},
		{size: 3, restarted: 3, gap: 5 * time.Second},
		{size: 3, dead: 1, restarted: 1, gap: 20 * time.Second},
		{size: 6, restarted: 5, gap: 20 * time.Second},
	} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(tt.size)).Up()
				voters := d.Voters()
				in := voters[tt.dead]
				id, token := in.Status().ClusterID, in.Hold("before").Token()
				d.Crash(voters[:tt.dead]...)
				for round := range 2 {
					time.Sleep(5 * time.Second)
					planned := time.Now()
					restart(d, tt.gap, voters[tt.dead:][:tt.restarted]...)
					hold, err := in.Acquire(testenv.Within(t, 5*time.Second), fmt.Sprint(round))
					require.NoError(t, err)
					require.Greater(t, hold.Token(), token)
					require.True(t, claimRun(in, "job", planned))
				}
				time.Sleep(2 * time.Second)
				require.Equal(t, id, in.Status().ClusterID)
			})
		})
	}
}

// The real engine has changed its files when the process ends, but the instance has not recorded that yet.
func TestExitWhileTheEngineOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1), func(o *quorumlock.Options) { o.Host = "pod" }).Up() // with Host, it changes more files
		in := d.Running()[0]
		time.Sleep(2 * time.Second)
		id, opened := in.Status().ClusterID, make(chan struct{})
		probe.SetOpener(&in.Options, func(c replica.Config, machines []raft.StateMachine, events raft.Events) (raft.Host, raft.Identity, error) {
			defer time.Sleep(time.Second)
			defer close(opened)
			return replica.Open(c, machines, events)
		})
		restart(d, 0, in)
		<-opened
		probe.SetOpener(&in.Options, replica.Open)
		restart(d, 0, in)
		in.Hold("name")
		require.Equal(t, id, in.Status().ClusterID)
	})
}

func TestRestartsWithoutAQuorumDelayNoResumption(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3), func(o *quorumlock.Options) { o.StaysListed = true }).Up()
		time.Sleep(30 * time.Second)
		voters := d.Voters()
		d.Crash(voters...)
		for range 3 {
			voters[0].Start()
			time.Sleep(25 * time.Second)
			d.Crash(voters[0])
		}
		d.Start(voters[0], voters[1])
		_, err := voters[1].Acquire(testenv.Within(t, 15*time.Second), "name")
		require.NoError(t, err)
	})
}

// The other instance is a witness, but the only voter's log may lack what it has granted.
func TestDoubtfulDirectoryIsNotResumed(t *testing.T) {
	testenv.SkipSlow(t)
	putBack := func(part string) func(*testing.T, *testcluster.Node, string) {
		return func(t *testing.T, in *testcluster.Node, saved string) {
			require.NoError(t, os.RemoveAll(filepath.Join(in.Options.Dir, part)))
			require.NoError(t, os.Rename(filepath.Join(saved, part), filepath.Join(in.Options.Dir, part)))
		}
	}
	for name, change := range map[string]func(t *testing.T, in *testcluster.Node, saved string){
		"a reboot":              func(_ *testing.T, in *testcluster.Node, _ string) { reboot(in) },
		"a copy":                putBack("."),
		"a copy of the replica": putBack("hosted-replica"),
		"a copy of the log":     putBack("hosted-replica/engine"),
		"a lost log": func(t *testing.T, in *testcluster.Node, _ string) {
			require.NoError(t, os.RemoveAll(filepath.Join(in.Options.Dir, "hosted-replica", "engine")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(2)).Up()
				saved := filepath.Join(d.NewDir(), "copy") // a rename needs the same file system
				voter := d.Voters()[0]
				synctest.Wait()
				require.NoError(t, os.CopyFS(saved, os.DirFS(voter.Options.Dir)))
				old, hold := voter.Status().ClusterID, d.Except(voter)[0].Hold("name")
				d.Crash(voter)
				change(t, voter, saved)
				voter.Start()
				awaitNewCluster(d, old, 30*time.Second)
				require.Greater(t, voter.Hold("name").Token(), hold.Token())
				require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
			})
		})
	}
}

// The address leaves the list with its process, as in Compose, and another cluster comes and goes meanwhile.
func TestReplacedClusterIsNotResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		former := d.Running()[0]
		time.Sleep(time.Second)
		d.Kill(former)
		other := d.Grow(1).Running()[0]
		token, planned := other.Hold("name").Token(), time.Now()
		require.True(t, claimRun(other, "job", planned))
		d.Kill(other)

		d.List.Change(func([]string) []string { return []string{former.Address} })
		former.Host.Boot()
		require.Greater(t, former.Start().Hold("name").Token(), token)
		require.False(t, claimRun(former, "job", planned))
	})
}
