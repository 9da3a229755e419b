package session

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A RemoteManager is the session manager of a process that has no copy of the log. It sends its batches over a link, the
// connection to a replica. In return it receives notices, which are the effects (results of log entries) that concern
// it, and a snapshot of its own part of the state at the start of each link.
type RemoteManager struct {
	*Manager
	remoteGroups []*remoteGroup

	// The holds inherited from the previous incarnation (run) of a resumable client. Those in inheritedMaxHold have a
	// time limit (MaxHold) whose remaining time is unknown, so TakeOver releases them. Env.Mu guards both fields.
	inherited, inheritedMaxHold []*Hold
}

// A Link is the Backend of a RemoteManager.
type Link interface {
	Backend
	// Push is like Propose, but does not block. It is called only when all earlier batches of the group are applied.
	Push(group int, e wire.Entry)
}

// A remoteGroup extends a Group with the state that a client needs to handle a replica's notices and snapshots. Env.Mu
// guards it.
type remoteGroup struct {
	*Group
	remote     *RemoteManager
	resending  bool                                              // a retransmission is scheduled
	rejections map[protocol.RequestID]*protocol.RequestRejection // why a replica has removed requests from their batches
}

// maxInline is the most commands in a batch that a caller sends itself, without a sender goroutine.
const maxInline = 2

// NewRemote returns the session manager of a client. The cluster forgets the client if it is not renewed for processTTL. A
// resumable client takes over the sessions of its previous incarnation.
func NewRemote(e *proc.Env, cfg Config, processTTL time.Duration, resumable bool, l Link) *RemoteManager {
	m := newRemote(New(e, cfg, l), processTTL, l)
	m.resumable = resumable
	m.observeLatency, m.lane = m.gate.Observe, StrictLane
	m.sending.maxInline, m.sending.batchRetry = maxInline, m.sending.retry
	return m
}

func newRemote(base *Manager, processTTL time.Duration, l Link) *RemoteManager {
	m := &RemoteManager{Manager: base}
	m.processTTL, m.maxSessions = processTTL, limits.MaxClientSessions
	// Propose returns as soon as an entry is sent, so a retry must leave time for its effects.
	m.sending.push, m.sending.retry = l.Push, backoff.Exponential{Min: m.ElectionTimeout, Max: m.ElectionTimeout}
	for _, g := range m.groups {
		rg := &remoteGroup{Group: g, remote: m}
		g.Machine.OnRestore(rg.reconcileClientSnapshot)
		m.remoteGroups = append(m.remoteGroups, rg)
	}
	return m
}
