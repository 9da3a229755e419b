package quorumlock

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/simlog"
)

// A sim is a simulated log with nodes over it.
type sim struct{ *simlog.Sim }

func newSim(seed uint64, replicas int) *sim { return &sim{simlog.New(seed, replicas)} }

// options are a node's over this simulation.
func (s *sim) options(id uint64) Options {
	members := make(map[uint64]string)
	for r := uint64(1); r <= s.Peers.InitialMembers; r++ {
		members[r] = simlog.Address(r)
	}
	if id > s.Peers.InitialMembers {
		members = nil
	}
	o := Options{
		ReplicaID: id, Address: simlog.Address(id), Members: members, Join: members == nil, Dir: os.TempDir(),
		Owner: fmt.Sprintf("owner-%d", id),
	}
	start := time.Now()
	XSetTrust(&o, func() time.Duration { return time.Since(start) + time.Hour })
	return o
}

// open opens a node. Opened again, a replica begins a new life with an empty state,
// and the log is applied to it from the start.
func (s *sim) open(t testing.TB, o Options) *Node {
	t.Helper()
	XSetOpener(&o, s.opener)
	n, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func (s *sim) openAll(t testing.TB) map[uint64]*Node {
	nodes := make(map[uint64]*Node)
	for _, id := range s.IDs() {
		nodes[id] = s.open(t, s.options(id))
	}
	return nodes
}

func (s *sim) opener(o Options, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
	cfg := XConfig(o)
	if cfg.RestoreErr != nil {
		return nil, raft.Identity{}, cfg.RestoreErr
	}
	host, id := s.OpenReplica(o.ReplicaID, o.Zone, cfg.Level, m, ev)
	id.Backup = cfg.Backup
	return host, id, nil
}
