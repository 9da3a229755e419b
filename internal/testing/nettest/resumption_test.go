package nettest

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
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// restart crashes instances, and starts them on their directories after the gap.
func (d *deployment) restart(gap time.Duration, instances ...*instance) {
	instances = slices.Clone(instances)
	d.crash(instances...)
	time.Sleep(gap)
	for _, in := range instances {
		in.start()
	}
}

// reboot gives the machine of an instance that has ended a new boot, after which it resumes nothing.
func (in *instance) reboot() *instance {
	in.bootID += "'"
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
				d := newDeployment(t, newNetwork()).up(tt.size)
				voters := d.voters()
				in := voters[tt.dead]
				id, token := in.Status().ClusterID, in.hold("before").Token()
				d.crash(voters[:tt.dead]...)
				for round := range 2 {
					time.Sleep(5 * time.Second)
					planned := time.Now()
					d.restart(tt.gap, voters[tt.dead:][:tt.restarted]...)
					hold, err := in.Acquire(within(t, 5*time.Second), fmt.Sprint(round))
					require.NoError(t, err)
					require.Greater(t, hold.Token(), token)
					require.True(t, in.claim("job", planned))
				}
				time.Sleep(2 * time.Second)
				require.Equal(t, id, in.Status().ClusterID)
			})
		})
	}
}

// The other instance is a witness, but the only voter's log may lack what it has granted.
func TestDoubtfulDirectoryIsNotResumed(t *testing.T) {
	testenv.SkipSlow(t)
	putBack := func(part string) func(*testing.T, *instance, string) {
		return func(t *testing.T, in *instance, saved string) {
			require.NoError(t, os.RemoveAll(filepath.Join(in.dir, part)))
			require.NoError(t, os.Rename(filepath.Join(saved, part), filepath.Join(in.dir, part)))
		}
	}
	for name, change := range map[string]func(t *testing.T, in *instance, saved string){
		"a reboot":              func(_ *testing.T, in *instance, _ string) { in.reboot() },
		"a copy":                putBack("."),
		"a copy of the replica": putBack("hosted-replica"),
		"a copy of the log":     putBack("hosted-replica/engine"),
		"a lost log": func(t *testing.T, in *instance, _ string) {
			require.NoError(t, os.RemoveAll(filepath.Join(in.dir, "hosted-replica", "engine")))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, saved := newDeployment(t, newNetwork()).up(2), filepath.Join(t.TempDir(), "copy")
				voter := d.voters()[0]
				synctest.Wait()
				require.NoError(t, os.CopyFS(saved, os.DirFS(voter.dir)))
				old, hold := voter.Status().ClusterID, d.except(voter)[0].hold("name")
				d.crash(voter)
				change(t, voter, saved)
				voter.start()
				d.awaitNewCluster(old, 30*time.Second)
				require.Greater(t, voter.hold("name").Token(), hold.Token())
				require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
			})
		})
	}
}

// The address leaves the list with its process, as in Compose, and another cluster comes and goes meanwhile.
func TestReplacedClusterIsNotResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(1)
		former := d.instances[0]
		time.Sleep(time.Second)
		d.kill(former)
		other := d.up(1).instances[0]
		token, planned := other.hold("name").Token(), time.Now()
		require.True(t, other.claim("job", planned))
		d.kill(other)

		d.changeList(func([]string) []string { return []string{former.address} })
		former.host.Boot()
		require.Greater(t, former.start().hold("name").Token(), token)
		require.False(t, former.claim("job", planned))
	})
}
