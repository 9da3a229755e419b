package discovery_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// deployBesideACrash returns three proven instances with StaysListed, of which one has just crashed twice.
func deployBesideACrash(t *testing.T, sickIndex int, lifetime time.Duration) (d *testcluster.Cluster, sick *testcluster.Node) {
	d = testcluster.New(t, testcluster.Discover(3), func(o *quorumlock.Options) { o.StaysListed = true }).Up()
	time.Sleep(time.Minute)
	sick = d.Nodes[sickIndex]
	d.Crash(sick)
	sick.Start()
	time.Sleep(lifetime)
	d.Crash(sick)
	return d, sick
}

// The sick instance resumes its replica at each start, and crashes long before a cached list could expire.
func TestBootstrapBesideAnInstanceThatKeepsResuming(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, sick := deployBesideACrash(t, 2, 8*time.Second)
		d.Kill(d.Running()...)
		healthy := d.Add(2)
		for _, backoff := range []time.Duration{40 * time.Second, 80 * time.Second} { // its first start begins the wait for the former members
			time.Sleep(backoff)
			sick.Start()
			time.Sleep(8 * time.Second)
			d.Crash(sick)
		}
		healthy[0].RequireLocks(15 * time.Second)
	})
}

// The sick instance is the only one whose age survives. It has the lowest address, and has also run for longest.
func TestRebootedInstancesOutlastACrashLoop(t *testing.T) {
	testenv.SkipSlow(t)
	for _, tt := range []struct{ rebootEnds, lifetime time.Duration }{
		{5 * time.Second, 12 * time.Second}, // within the grace period
		{5 * time.Second, 25 * time.Second},
		{65 * time.Second, 85 * time.Second},
	} {
		t.Run(fmt.Sprint("it crashes after ", tt.lifetime), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, sick := deployBesideACrash(t, 0, tt.lifetime)
				healthy := d.Running()
				d.Crash(healthy...)
				time.Sleep(40 * time.Second)

				sick.Start()
				crashesAt := time.Now().Add(tt.lifetime)
				time.Sleep(tt.rebootEnds)
				for _, in := range healthy {
					in.BootID += ", rebooted"
					in.Start()
				}
				time.Sleep(time.Until(crashesAt))
				d.Crash(sick)

				hold, err := healthy[0].Acquire(testenv.Within(t, 15*time.Second), "leader")
				require.NoError(t, err)
				time.Sleep(15 * time.Second)
				require.NoError(t, hold.Err())
			})
		})
	}
}
