package join

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

var threeAddresses = []string{"a:1", "b:1", "c:1"}

// offlineJoiner has the first of threeAddresses. The test gives it the answers of the others.
func offlineJoiner(t *testing.T, dir string) *Joiner {
	cfg := Config{Prober: Prober{Cluster: "c", Address: threeAddresses[0], Peers: threeAddresses, Groups: 1}, Dir: dir, Logger: slog.New(slog.DiscardHandler)}
	d, err := datadir.OpenUnused(datadir.Config{Deployment: raft.WithPeers, Dir: cfg.Dir})
	require.NoError(t, err)
	t.Cleanup(d.Release)
	require.NoError(t, d.StartDiscovery(cfg.Cluster, cfg.Address))
	return &Joiner{cfg: cfg, dir: d}
}

// answers describes the two others as empty directories with these disk IDs. They propose what j proposed last.
func (j *Joiner) answers(b, c byte, confirmed string) (results []probeResult) {
	for i, diskID := range []byte{b, c} {
		results = append(results, probeResult{address: threeAddresses[i+1],
			QueryResponse: peer.QueryResponse{DiskID: peer.DiskID{diskID}, Groups: 1, Peers: threeAddresses, ConfirmedBootstrap: confirmed, ProposedBootstrap: j.proposedBootstrapID}})
	}
	return results
}

func (j *Joiner) round(t *testing.T, b, c byte, confirmed string) {
	_, err := j.advance(t.Context(), j.answers(b, c, confirmed))
	require.NoError(t, err)
}

func TestJoinerBootstrapsOnceAllHaveConfirmed(t *testing.T) {
	dir := t.TempDir()
	n := offlineJoiner(t, dir)
	n.round(t, 1, 2, "")
	n.round(t, 1, 2, "")
	require.Zero(t, n.dir.Discovery().Replica)
	stale := n.handleDiscovery(peer.Query{}).ConfirmedBootstrap

	n.dir.Release()
	n = offlineJoiner(t, dir)
	require.Equal(t, stale, n.handleDiscovery(peer.Query{}).ConfirmedBootstrap, "a restart keeps the promise")
	n.round(t, 1, 3, stale) // a disk was lost meanwhile
	require.Equal(t, stale, n.handleDiscovery(peer.Query{}).ConfirmedBootstrap, "another may still found that")
	n.round(t, 1, 3, stale)
	n.round(t, 1, 3, stale)
	require.Zero(t, n.dir.Discovery().Replica)
	n.round(t, 1, 3, n.handleDiscovery(peer.Query{}).ConfirmedBootstrap)
	require.Equal(t, uint64(1), n.dir.Discovery().Replica)
}

// The other two may have formed a cluster before they lost their disks, one after the other. bootstrap.pml has this trace.
func TestJoinerKeepsAQuorumOfAllItConfirmed(t *testing.T) {
	n := offlineJoiner(t, t.TempDir())
	n.round(t, 1, 2, "")
	n.round(t, 1, 3, "")
	n.round(t, 1, 3, "")
	confirmed := n.handleDiscovery(peer.Query{}).ConfirmedBootstrap
	n.round(t, 4, 3, "")
	n.round(t, 4, 3, "")
	s := n.handleDiscovery(peer.Query{})
	require.True(t, s.SawCluster)
	require.Equal(t, confirmed, s.ConfirmedBootstrap)
}

// listeningJoiners starts a Joiner at each of threeAddresses, on a simulated network.
func listeningJoiners(t *testing.T) (all []*Joiner) {
	network := simnet.New(simnet.Config{})
	for _, address := range threeAddresses {
		host := network.NewHost(strings.TrimSuffix(address, ":1"))
		j, err := New(Config{
			Prober: Prober{Cluster: "c", Address: address, Peers: threeAddresses, Groups: 1, Level: 7, Cause: func(err error) error { return err }},
			Dir:    t.TempDir(), ElectionTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
			Bind: func() (net.Listener, error) { return host.Listen(":1") }, Network: peer.Network{Dial: host.Dial, Lookup: host.Lookup},
		})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, j.Close()) })
		all = append(all, j)
	}
	return all
}

func TestJoinersAgreeOnTheirIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var all sync.WaitGroup
		for i, j := range listeningJoiners(t) {
			all.Go(func() {
				got, err := j.Run(ctx, func(raft.Wait) {})
				assert.NoError(t, err)
				assert.Equal(t, Result{ReplicaID: uint64(i + 1), Members: map[uint64]string{1: "a:1", 2: "b:1", 3: "c:1"}}, got)
			})
		}
		all.Wait()
	})
}
