package quorumlock

import (
	"context"
	"errors"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/sessions"
)

// A replicaRole is the composition of a replica: the state and its holder, the server for clients, the members, and the fast tier.
type replicaRole struct {
	local   *localState
	server  *server
	roster  *roster
	monitor *monitor
	fast    *slotOwner

	dir          string
	certificates *peer.Certificates // nil without TLS
}

// An opener starts the engine for the state machines of the groups: replica.Open, or a simulated one in tests.
type opener func(c replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error)

// openReplica assembles a replica, and starts it on the engine that open returns.
func openReplica(c nodeConfig, engine replica.Config, open opener) (*Node, error) {
	var restore *restoration
	if engine.Restore != "" {
		if restore, engine.RestoreErr = readRestoration(engine.Restore, engine.Groups); restore != nil {
			engine.Backup = restore.sum()
		}
	}
	r := newReplica(c, &engine)
	ls := r.local
	n := newNode(ls.holder, r.fast.fastTier, r.fast, c.tracer, r)
	host, id, err := open(engine, ls.machines(), raft.Events{
		Leader: r.onLeader, Refused: ls.holder.fail, Members: r.roster.onMembers, Departed: r.roster.onDeparted,
		Connected: r.fast.connected, Synced: ls.holder.logSynced,
	})
	if err != nil {
		ls.abort()
		return nil, err
	}
	ls.attach(host, id)
	r.fast.identify(ls.holder.id())

	ls.start(id.Backup == "") // what is restored from a backup brings its own tokens
	r.roster.start(id.Storage, len(engine.Members) == 0 && !engine.NonVoting)
	r.monitor.start(r.server.tellOutage)
	ls.loops.Go(r.server.identityLoop)
	if id.Backup != "" && restore != nil {
		ls.loops.Go(func() { restore.restoreLoop(ls, id.Backup) })
	}
	return n, nil
}

// newReplica wires the roles together. Nothing runs yet.
func newReplica(c nodeConfig, engine *replica.Config) *replicaRole {
	e := newEnv(c.process)
	r := &replicaRole{dir: engine.Dir, certificates: engine.Certificates}
	r.local = newLocal(e, holderConfig{
		groups: engine.Groups, quotas: newQuotas(e.now, c.quotas), onJeopardy: c.onJeopardy,
		onReady: func(self sessions.ID) { e.log.Info("ready", "replica", self.Replica, "epoch", self.Epoch) },
	}, localHooks{
		noQuorum: func() error { return r.monitor.noQuorum() },
		onLevel:  func(level byte) { r.fast.noteLevelLocked(level) },
		onLead:   func(group int) { r.roster.pairStorages(group) },
	})
	r.monitor = newMonitor(r.local, engine.Address)
	r.roster = newRoster(r.local, r.monitor)
	r.fast = newSlotOwner(r.local, r.monitor)
	r.server = newServer(r.local, serverConfig{reader: r.fast, members: r.roster.members, quorum: r.monitor.quorumContext, slots: r.fast})
	return r
}

func (r *replicaRole) onLeader(group int, leader, term uint64) {
	switch changed := r.local.groups[group].onLeader(leader, term); {
	case changed && leader == 0:
		r.monitor.onLeaderless()
	case changed && group == 0:
		r.local.log.Info("leader", "replica", leader, "term", term)
	}
}

func (r *replicaRole) clients(ctx context.Context) ([]ClientInfo, error) {
	return r.server.Clients(ctx)
}

func (r *replicaRole) members(ctx context.Context) ([]Member, error) { return r.roster.members(ctx) }

func (r *replicaRole) leader() uint64 {
	leader, _ := r.local.groups[0].engine.Leader()
	return leader
}

func (r *replicaRole) addStatus(s *Status) {
	r.monitor.addStatus(s)
	s.Groups, s.Warnings = r.local.groupStatus(), append(s.Warnings, r.local.starvedJobs()...)
	if r.certificates != nil {
		s.Certificate = r.certificates.Until()
	}
}

func (r *replicaRole) addStats(s *Stats) {
	r.server.addStats(s)
	r.fast.addStats(s)
}

func (r *replicaRole) serve(ctx context.Context, caller *link.Caller, s link.Stream) error {
	return r.server.serve(ctx, caller, s)
}

func (r *replicaRole) hosting(caller *link.Caller) link.NumberedHosting {
	return r.server.hosting(caller)
}

func (r *replicaRole) withQuorum(ctx context.Context) (context.Context, context.CancelFunc) {
	return r.monitor.withQuorum(ctx)
}

// shutdown gives up, in this order, the slots, the sessions and the leadership: each needs what comes after it.
func (r *replicaRole) shutdown(ctx context.Context) error {
	r.fast.leave(ctx)
	deserted, err := r.local.holder.closeSessions(ctx, r.roster.awaitDesertion)
	if err == nil && !deserted {
		r.roster.handOver(ctx)
	}
	r.local.host.Goodbye() // also when ctx has ended: it is short, and spares the others a wait
	return errors.Join(err, r.local.holder.Close())
}

func (r *replicaRole) detach(context.Context) error { return errNotResumable }
