package node_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

const address = "replica:7000"

// alone returns the options of a replica that bootstraps a cluster of one from an empty directory, inside a bubble.
func alone(t *testing.T) (*quorumlock.Options, *lab.Network, *lab.Disk) {
	o := &quorumlock.Options{Address: address, Peers: []string{address}, Dir: t.TempDir()}
	network, disk, boot := lab.NewNetwork(1), lab.NewDisk(), time.Now().Add(-time.Hour)
	probe.Install(o, &lab.Hardware{Listen: network.Listen, Dial: network.Dial, Disk: disk,
		Clock: func() time.Duration { return time.Since(boot) }})
	return o, network, disk
}

// requireAbandoned shuts a node down whose disk hangs until resume is called.
func requireAbandoned(t *testing.T, n *quorumlock.Node, network *lab.Network, within time.Duration, resume func()) {
	t.Helper()
	time.AfterFunc(time.Minute, resume)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	begun := time.Now()
	err := n.Shutdown(ctx)
	require.LessOrEqual(t, time.Since(begun), within)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorIs(t, n.Status().Err, quorumlock.ErrClosed)
	l, err := network.Listen(address)
	require.NoError(t, err, "the port is free")
	require.NoError(t, l.Close())
	require.NoError(t, n.Close())
	require.GreaterOrEqual(t, time.Since(begun), time.Minute)
}

func TestShutdownOfANewcomerWhoseStartHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, network, disk := alone(t)
		disk.Stall()
		n, err := quorumlock.Open(*o)
		require.NoError(t, err)
		defer n.Close()
		time.Sleep(10 * time.Second)
		requireAbandoned(t, n, network, 3*time.Second, disk.Resume)
	})
}

// A stalledHost blocks as the real one does while peers.json is written.
type stalledHost struct {
	raft.Host
	since   atomic.Pointer[time.Time]
	resumed chan struct{}
}

func (h *stalledHost) wait() {
	if h.since.Load() != nil {
		<-h.resumed
	}
}

func (h *stalledHost) Lag() (lag raft.Lag) {
	if since := h.since.Load(); since != nil {
		lag.PendingWrite = time.Since(*since)
	}
	return lag
}

func (h *stalledHost) Observe() raft.Observation { h.wait(); return h.Host.Observe() }
func (h *stalledHost) AnnounceLeave()            { h.wait(); h.Host.AnnounceLeave() }
func (h *stalledHost) Close() error              { h.wait(); return h.Host.Close() }

func (h *stalledHost) Alive(ctx context.Context, ids []uint64) map[uint64]bool {
	h.wait()
	return h.Host.Alive(ctx, ids)
}

func TestStatusAndShutdownWhileTheRecordOfPeersHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, network, _ := alone(t)
		host := &stalledHost{resumed: make(chan struct{})}
		probe.Overrides(o).OpenEngine = func(c replica.Config, m []raft.StateMachine, ev raft.Events) (_ raft.Host, id raft.Identity, err error) {
			host.Host, id, err = replica.Open(c, m, ev)
			return host, id, err
		}
		n, err := quorumlock.Open(*o)
		require.NoError(t, err)
		defer n.Close()
		hold, err := n.Acquire(t.Context(), "job")
		require.NoError(t, err)
		time.Sleep(2 * time.Second)

		begun := time.Now()
		host.since.Store(&begun)
		resume := time.AfterFunc(time.Hour, func() { close(host.resumed) })
		require.Equal(t, map[uint64]string{1: address}, n.Status().Voters)
		require.Less(t, time.Since(begun), 200*time.Millisecond)
		time.Sleep(2 * time.Second)
		require.Contains(t, n.Status().Health.Summary, "the disk of this replica is stalled")

		requireAbandoned(t, n, network, 3*time.Second, func() { resume.Reset(0) })
		require.Error(t, hold.Err())
	})
}
