package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// newSimulatedReplicas is newReplicas for a testing/synctest bubble. The engine, the transport and the files are real;
// the clock and the sockets are not. Time passes only while every replica is idle, so a busy machine causes no timeout
// and no election: the leader stays until the test disturbs it.
func newSimulatedReplicas(t *testing.T, n int, change ...func(*Config)) *replicas {
	t.Helper()
	network := lab.NewNetwork(testenv.Seed(t))
	c := newReplicas(t, n, append(change, func(o *Config) {
		o.NetListen, o.Dial, o.Disk, o.SegmentSize = network.Listen, network.Dial, vfs.Default, 256<<10
	})...)
	c.network = network
	return c
}

// settle lets simulated replicas reconnect and finish what is under way, and returns when all are idle.
func (c *replicas) settle() {
	if c.network != nil {
		time.Sleep(electionTimeout)
		synctest.Wait()
	}
}
