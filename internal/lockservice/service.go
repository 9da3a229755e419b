package lockservice

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A service is the core of the lock service, which serves clients in other languages: it manages their sessions in the
// logs and state machines of this process. Two types embed it: Replica serves the locks that Raft replicates, and Slot
// serves one slot (a shard of the in-memory fast tier).
type service struct {
	*proc.Env   // the node's environment: its mutex Mu, clocks and settings
	backend     tierBackend
	local       *local.State // the logs and state machines
	tenants     *tenant.Registry
	groups      []*serviceGroup
	maxTTL      time.Duration  // 0 if only the usual limit applies
	warnLimiter rate.Sometimes // rate-limits warnings about callers

	// tracked holds the sessions served here. The state machine keeps a separate client record for each session, and
	// that record's ID is the map key. Env.Mu guards the map.
	tracked map[uint64]*trackedSession
}

// A tierBackend is the part of a service that differs between a Replica and a Slot.
type tierBackend interface {
	// limitLease shortens a lease to what the tier can guarantee. leaseStart is a reading of Env.LeaseClock.
	limitLease(lease, leaseStart time.Duration) time.Duration
	// undoOpenLocked is called when a session was opened for a program that has hung up. Env.Mu must be held.
	undoOpenLocked(g *serviceGroup, open *wire.Command)
}

// A serviceGroup is one group (a log and its state machine) of a service.
type serviceGroup struct {
	*local.Group
	srv *service
}

func newService(ls *local.State, tenants *tenant.Registry, backend tierBackend) *service {
	srv := &service{Env: ls.Env, backend: backend, local: ls, tenants: tenants, warnLimiter: rate.Sometimes{First: 10, Interval: time.Second}}
	srv.tracked = make(map[uint64]*trackedSession)
	for _, g := range ls.Groups {
		srv.groups = append(srv.groups, &serviceGroup{Group: g, srv: srv})
	}
	ls.Observe(srv)
	// Undo each open that is applied after its caller has given up. A claim stays, because only its caller may end it.
	ls.Manager.OnAbandoned(func(group int, open *wire.Command) { backend.undoOpenLocked(srv.groups[group], open) })
	return srv
}

func (sv *service) groupOf(name string) *serviceGroup {
	return sv.groups[sv.local.GroupOf(name).Index]
}

// EffectApplied implements local.Observer. It wakes the calls that an effect (a result of an applied entry) concerns,
// and updates quota usage. Like all observer methods, it is called with Env.Mu held.
func (sv *service) EffectApplied(group int, e *lockfsm.Effect) {
	if len(sv.tracked) > 0 {
		sv.groups[group].handleEffectLocked(e)
	}
}

// StateReplaced implements local.Observer. It recounts the usage of all sessions after a snapshot was installed.
func (sv *service) StateReplaced(group int) {
	for client := range sv.tracked {
		sv.groups[group].recountUsageLocked(client)
	}
}

// EntryApplied implements local.Observer.
func (sv *service) EntryApplied(int) {}

// LeaderChanged implements local.Observer.
func (sv *service) LeaderChanged(int) {}
