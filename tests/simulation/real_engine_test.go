package simulation

import (
	"context"
	"io"
	"math/rand/v2"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	engine "github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/node"
)

// opener returns what opens the real engine for a replica of a deployment, and shows its log to the auditors if it has any.
func (w *realPlatform) opener(dep *deployment) node.Opener {
	return func(c engine.Config, machines []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
		var auditors []*auditor
		if present := read(w.world, &w.cluster); present == nil || present == dep.cluster {
			auditors = dep.auditors
		}
		wrapped := make([]raft.StateMachine, len(machines))
		for i, m := range machines {
			if wrapped[i] = (paddedMachine{m, int64(w.stateSize() / w.Groups)}); auditors != nil {
				wrapped[i] = auditedMachine{wrapped[i], auditors[i]}
			}
		}
		onLeader := ev.OnLeaderChange
		ev.OnLeaderChange = func(group int, leader, term uint64) {
			if leader == c.ReplicaID && auditors != nil {
				auditors[group].ledIn(leader, term)
			}
			onLeader(group, leader, term)
		}
		host, id, err := engine.Open(c, wrapped, ev)
		if err != nil {
			return nil, id, err
		}
		w.note(func() { w.owners[id.DiskID] = dep })
		if auditors != nil {
			host = auditedHost{host, c.ReplicaID, auditors}
		}
		return host, id, nil
	}
}

// An auditedMachine shows each entry to the auditor before it applies it.
type auditedMachine struct {
	raft.StateMachine
	auditor *auditor
}

func (m auditedMachine) Apply(entries []raft.Entry) raft.Demand {
	for _, e := range entries {
		m.auditor.applying(e)
	}
	return m.StateMachine.Apply(entries)
}

// An auditedHost shows the proposals of a replica to the auditors.
type auditedHost struct {
	raft.Host
	replica  uint64
	auditors []*auditor
}

func (h auditedHost) Group(i int) raft.Engine {
	return auditedEngine{h.Host.Group(i), h.replica, h.auditors[i]}
}

type auditedEngine struct {
	raft.Engine
	replica uint64
	auditor *auditor
}

func (e auditedEngine) Propose(ctx context.Context, entry []byte) error {
	e.auditor.asked(e.replica, entry)
	return e.Engine.Propose(ctx, entry)
}

// A paddedMachine has the snapshots of a large state, without the time that as many locks would take.
type paddedMachine struct {
	raft.StateMachine
	size int64
}

// padding is random, so that it cannot be compressed.
var padding = sync.OnceValue(func() []byte {
	b := make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
})

func (m paddedMachine) Snapshot() func(io.Writer, <-chan struct{}) error {
	write := m.StateMachine.Snapshot()
	return func(w io.Writer, stop <-chan struct{}) error {
		if w != nil {
			if _, err := w.Write(padding()[:m.size]); err != nil {
				_ = write(nil, nil)
				return err
			}
		}
		return write(w, stop)
	}
}

func (m paddedMachine) Restore(index uint64, r io.Reader, stop <-chan struct{}) error {
	if _, err := io.CopyN(io.Discard, r, m.size); err != nil {
		return err
	}
	return m.StateMachine.Restore(index, r, stop)
}
