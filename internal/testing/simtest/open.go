package simtest

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// NewLog returns a simulation in which no node is open yet. The test opens and closes them itself.
func NewLog(seed uint64, replicas int) *Sim { return &Sim{Sim: simlog.New(seed, replicas)} }

// Options are a node's over this simulation.
func (s *Sim) Options(id uint64) quorumlock.Options {
	members := make(map[uint64]string)
	for r := uint64(1); r <= s.Peers.InitialMembers; r++ {
		members[r] = simlog.Address(r)
	}
	if id > s.Peers.InitialMembers {
		members = nil
	}
	o := quorumlock.Options{
		ReplicaID: id, Address: simlog.Address(id), Members: members, Join: members == nil, Dir: os.TempDir(),
		Owner: fmt.Sprintf("owner-%d", id), Logger: testenv.Logger(nil),
		AllowPlaintext: true, // nothing listens at the simulated addresses
	}
	start := time.Now()
	probe.SetLeaseClock(&o, func() time.Duration { return time.Since(start) + time.Hour })
	return o
}

// Open opens a node. Opened again, a replica begins a new life with an empty state,
// and the log is applied to it from the start.
func (s *Sim) Open(t testing.TB, o quorumlock.Options) *quorumlock.Node {
	t.Helper()
	probe.SetOpener(&o, s.opener)
	n, err := quorumlock.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// OpenAll opens a node for each replica.
func (s *Sim) OpenAll(t testing.TB) map[uint64]*quorumlock.Node {
	nodes := make(map[uint64]*quorumlock.Node)
	for _, id := range s.IDs() {
		nodes[id] = s.Open(t, s.Options(id))
	}
	return nodes
}

// OpenAllWrapped is OpenAll with each replica's host passed through wrap. The nodes are closed when the test ends.
func (s *Sim) OpenAllWrapped(t testing.TB, wrap func(raft.Host) raft.Host, changes ...func(*quorumlock.Options)) map[uint64]*quorumlock.Node {
	nodes := make(map[uint64]*quorumlock.Node)
	for _, id := range s.IDs() {
		o := s.Options(id)
		for _, change := range changes {
			change(&o)
		}
		probe.InstallEngine(&o, func(replica uint64, zone string, level byte, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity) {
			host, who := s.OpenReplica(replica, zone, level, m, ev)
			return wrap(host), who
		}, probe.LeaseClock(o))
		n, err := quorumlock.Open(o)
		require.NoError(t, err)
		nodes[id] = n
		t.Cleanup(func() { _ = n.Close() })
	}
	return nodes
}

func (s *Sim) opener(cfg replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
	if cfg.RestoreErr != nil {
		return nil, raft.Identity{}, cfg.RestoreErr
	}
	host, id := s.OpenReplica(cfg.ReplicaID, cfg.Zone, cfg.Level, m, ev)
	id.Backup = cfg.BackupChecksum
	return host, id, nil
}

// Joins opens a replica of the simulation that is added later.
func (s *Sim) Joins(t testing.TB, id uint64, change func(*quorumlock.Options)) *quorumlock.Node {
	o := s.Options(id)
	change(&o)
	return s.Open(t, o)
}

// Run runs a test with five nodes over a simulated log, in a bubble whose time
// passes only when everybody waits.
func Run(t *testing.T, test func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node)) {
	RunWith(t, func(*quorumlock.Options, func() time.Duration) {},
		func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			test(t, s, nodes)
		})
}

// RunWith is Run with options of its own, and a count of time slept away that
// the options may use and the test moves on.
func RunWith(t *testing.T, change func(o *quorumlock.Options, asleep func() time.Duration),
	test func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration))) {
	synctest.Test(t, func(t *testing.T) {
		s := NewLog(1, 5)
		var slept atomic.Int64
		nodes := make(map[uint64]*quorumlock.Node)
		for _, id := range s.IDs() {
			o := s.Options(id)
			change(&o, func() time.Duration { return time.Duration(slept.Load()) })
			nodes[id] = s.Open(t, o)
		}
		defer func() {
			for _, n := range nodes {
				require.NoError(t, n.Close())
			}
		}()
		for _, n := range nodes {
			require.NoError(t, n.Ready(t.Context()))
		}
		synctest.Wait() // every replica has applied the start of the others
		test(t, s, nodes, func(d time.Duration) { slept.Add(int64(d)) })
	})
}

// RunWithQuotas is Run with quotas on every node.
func RunWithQuotas(t *testing.T, quotas []quorumlock.Quota, test func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node)) {
	RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Quotas = quotas },
		func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			test(t, s, nodes)
		})
}

// RunAtFirstLevel runs five nodes that have the feature level of the first release over a simulated log. open
// starts a replica anew: as a release without a floor that supports a level, or with 0 as this release.
func RunAtFirstLevel(t *testing.T, test func(t *testing.T, s *Sim, nodes map[uint64]*quorumlock.Node, open func(id uint64, level byte) *quorumlock.Node)) {
	synctest.Test(t, func(t *testing.T) {
		s := NewLog(1, 5)
		nodes := make(map[uint64]*quorumlock.Node)
		open := func(id uint64, level byte) *quorumlock.Node {
			if n := nodes[id]; n != nil {
				require.NoError(t, n.Close())
			}
			o := s.Options(id)
			probe.Tune(&o, level, 0)
			nodes[id] = s.Open(t, o)
			return nodes[id]
		}
		for _, id := range s.IDs() {
			open(id, 3)
		}
		defer func() {
			for _, n := range nodes {
				require.NoError(t, n.Close())
			}
		}()
		for _, n := range nodes {
			require.NoError(t, n.Ready(Soon(t)))
		}
		test(t, s, nodes, open)
	})
}

// OpenRestored opens five nodes over a new log, bootstrapped from a backup.
func OpenRestored(t *testing.T, seed uint64, backup []byte, groups int, faults simlog.Faults) (*Sim, map[uint64]*quorumlock.Node) {
	t.Helper()
	s, nodes := NewLog(seed, 5), make(map[uint64]*quorumlock.Node)
	s.Faults = faults
	path := testenv.InFile(t, backup)
	for _, id := range s.IDs() {
		o := s.Options(id)
		o.Restore, o.Groups, o.Cluster = path, groups, "second"
		nodes[id] = s.Open(t, o)
	}
	return s, nodes
}

// CloseAll closes nodes.
func CloseAll(t *testing.T, nodes map[uint64]*quorumlock.Node) {
	t.Helper()
	for _, n := range nodes {
		require.NoError(t, n.Close())
	}
}
