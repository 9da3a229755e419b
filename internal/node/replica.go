package node

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Replica is the composition of a replica: the state and its holder, the server for clients, the members, and the fast tier.
type Replica struct {
	local   *local.Replica
	Server  *server.Replica
	Service *lockservice.Replica
	Roster  *members.Roster
	Monitor *members.Monitor
	fast    *fast.Owner

	dir          string
	certificates *peer.Certificates // nil without TLS
	heals        bool               // it has a list of addresses
	grace        time.Duration      // see Config
	open         Opener
	listener     listenerSlot
	restore      *backup.Restoration // nil without a backup
}

// An Opener starts the engine for the state machines of the groups: replica.Open, or a simulated one in tests.
type Opener func(c replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error)

// OpenReplica assembles a replica, and starts it on the engine that open returns.
func OpenReplica(c Config, engine replica.Config, open Opener) (*Node, error) {
	var restore *backup.Restoration
	if engine.Restore != "" {
		if restore, engine.RestoreErr = backup.Read(engine.Restore, engine.Groups); restore != nil {
			engine.Backup = restore.Sum()
		}
	}
	r := newReplica(c, &engine)
	r.open, r.restore, engine.OnListen = open, restore, r.listener.set
	n := newNode(r.local.Manager, r.fast.Tier, r.fast, c.Tracer, r)
	begin := r.openNow
	if engine.ReplicaID == 0 {
		begin = r.openOnceNamed
	}
	if err := begin(engine); err != nil {
		r.local.Abort()
		return nil, err
	}
	return n, nil
}

func (r *Replica) openNow(engine replica.Config) error {
	host, id, err := r.openEngine(engine)
	if err != nil {
		return err
	}
	r.local.Attach(host, id)
	var startup local.Startup
	if r.heals {
		startup = local.Startup{Grace: r.grace, Since: r.local.Age(), Survey: r.local.SurveyPeers()}
	}
	r.start(&engine, id, startup)
	return nil
}

// openOnceNamed starts the engine of an empty directory in the background, once the other addresses have given it an id.
func (r *Replica) openOnceNamed(engine replica.Config) error {
	newcomer, err := replica.NewJoiner(engine)
	if err != nil {
		return err
	}
	ls := r.local
	join := func() error {
		engine, err := newcomer.Run(ls.Ctx, r.Monitor.SetWait)
		if err = errors.Join(err, newcomer.Close()); err != nil {
			return err
		}
		empty := newcomer.AllEmptyFor()
		startup := local.Startup{Grace: r.grace, Since: ls.Age() - empty}
		ls.SetReplicaID(engine.ReplicaID)
		host, id, err := r.openEngine(engine)
		if err != nil {
			return err
		}
		ls.Attach(host, id)
		r.start(&engine, id, startup)
		return nil
	}
	ls.Goroutines.Go(func() {
		if err := join(); err != nil && ls.Err() == nil {
			ls.Log.Error("this replica has failed", "err", err)
			ls.Manager.Fail(err)
		}
	})
	return nil
}

func (r *Replica) openEngine(engine replica.Config) (raft.Host, raft.Identity, error) {
	return r.open(engine, r.local.Machines(), raft.Events{
		OnLeaderChange: r.onLeader, OnFailure: r.local.Manager.Fail, OnMembershipChange: r.Roster.OnMembers, OnPeerLeft: r.Roster.OnPeerLeft,
		OnStream: r.fast.Accept, OnLogSync: r.onSynced, Admit: r.Roster.Admit, OnNoQuorum: r.Monitor.OnNoQuorum,
		Ready: r.local.Manager.IsReady,
	})
}

// start starts the roles on an engine that runs.
func (r *Replica) start(engine *replica.Config, id raft.Identity, startup local.Startup) {
	ls := r.local
	r.fast.Identify(ls.Manager.ID())
	startup.FirstToken = id.Backup == "" // what is restored from a backup brings its own tokens
	ls.Start(startup)
	r.Roster.Start(id, engine)
	r.Monitor.Start(r.Server.BroadcastOutage, r.Server.SetSlow)
	ls.Goroutines.Go(r.Server.IdentityLoop)
	ls.Goroutines.Go(r.warnIfAlone)
	if id.Backup != "" && r.restore != nil {
		ls.Goroutines.Go(func() { r.restore.Run(ls, id.Backup, startup.Grace) })
	}
	if r.cannotHeal() {
		ls.Log.Warn("certificate", "risk", certificateRisk)
	}
}

// warnIfAlone warns of a cluster of one, since several of them look healthy and exclude nobody. It waits until the replica is
// ready: only the log says whether the cluster has grown or shrunk since its bootstrap.
func (r *Replica) warnIfAlone() {
	ls := r.local
	if ls.Manager.Ready(ls.Ctx) != nil {
		return
	}
	voters := ls.Engine(0).Members()
	if address, votes := voters[ls.ReplicaID()]; votes && len(voters) == 1 {
		ls.Log.Warn("cluster of one: this replica is the only voter, and other processes that are started like it do not share its locks",
			"address", address)
	}
}

const certificateRisk = "the TLS certificate names a replica id, which a lost disk would end: to heal, it must name the host of Address instead"

func (r *Replica) cannotHeal() bool {
	return r.heals && r.certificates != nil && r.certificates.NamesReplica()
}

// newReplica wires the roles together. Nothing runs yet.
func newReplica(c Config, engine *replica.Config) *Replica {
	e := proc.New(c.Process)
	r := &Replica{dir: engine.Dir, certificates: engine.Certificates, heals: len(engine.Peers) > 0, grace: c.Grace}
	r.local = local.NewReplica(e, session.Config{
		Groups: engine.Groups, Quotas: quota.New(e.Now, c.Quotas), OnJeopardy: c.OnJeopardy,
		OnReady: func(self sessions.ID) { e.Log.Info("ready", "replica", self.Replica, "epoch", self.Epoch) },
	}, local.Hooks{
		NoQuorum: func() error { return r.Monitor.NoQuorum() },
		OnLevel:  func(level byte) { r.fast.NoteLevelLocked(level) },
		OnLead:   func(group int) { r.Roster.BindDiskIDs(group) },
	})
	r.Monitor = members.NewMonitor(r.local, engine)
	r.Roster = members.NewRoster(r.local, r.Monitor)
	r.fast = fast.NewOwner(r.local, r.Monitor)
	tenants := tenant.NewRegistry(r.local.State, 1)
	r.Server = server.NewReplica(r.local.State, tenants, server.ReplicaConfig{
		Reader: r.fast, Members: r.Roster.List, Quorum: r.Monitor.QuorumContext, Slots: r.fast,
	})
	r.Service = lockservice.NewReplica(r.local.State, tenants, r.fast, r.fast)
	return r
}

func (r *Replica) onLeader(group int, leader, term uint64) {
	r.Roster.OnLeader()
	switch changed := r.local.Groups[group].OnLeader(leader, term); {
	case changed && leader == 0:
		r.Monitor.OnLeaderless()
	case changed && group == 0:
		r.local.Log.Info("leader", "replica", leader, "term", term)
	}
}

func (r *Replica) onSynced(took time.Duration) {
	r.local.Manager.CountSync(took)
	r.Monitor.Delays.RecordSync(took)
}

// Ready implements Role. A replica with a list of peers also waits for its vote.
func (r *Replica) Ready(ctx context.Context) error {
	if err := r.local.Manager.Ready(ctx); err != nil {
		return err
	}
	return r.Roster.AwaitVote(ctx)
}

// Backup writes a backup of the cluster to w.
func (r *Replica) Backup(ctx context.Context, w io.Writer) error {
	return backup.Write(ctx, r.local, r.dir, w)
}

// Clients implements Role.
func (r *Replica) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	return r.Server.Clients(ctx)
}

// Members implements Role.
func (r *Replica) Members(ctx context.Context) ([]locktype.Member, error) { return r.Roster.List(ctx) }

// Leader implements Role.
func (r *Replica) Leader() uint64 {
	leader, _ := r.local.Engine(0).Leader()
	return leader
}

func (r *Replica) addStatus(s *locktype.Status) {
	r.Monitor.AddStatus(s)
	r.Roster.AddStatus(s)
	s.Groups, s.Warnings = r.local.GroupStatus(), append(s.Warnings, r.local.JobWarnings()...)
	s.ClusterID = protocol.FormatID(r.local.Identity().ID)
	if r.certificates != nil {
		s.Certificate = r.certificates.NotAfter()
	}
	if r.cannotHeal() {
		s.Warnings = append(s.Warnings, certificateRisk)
	}
}

func (r *Replica) addStats(s *locktype.Stats) {
	r.Server.AddStats(s)
	r.Service.AddStats(s)
	r.fast.AddStats(s)
	r.Roster.AddStats(s)
}
