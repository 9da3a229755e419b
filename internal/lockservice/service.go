package lockservice

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A service keeps sessions in one state for processes that do not run this library. Replica and Slot are
// built on it.
type service struct {
	*proc.Env
	tier       tier
	local      *local.State
	tenants    *tenant.Registry
	groups     []*serviceGroup
	complaints rate.Sometimes // limits the warnings about callers

	hosted map[uint64]*hostedUse // the sessions that were served here, by client number; guarded by Env.Mu
}

// A tier is the part of a service that differs between a replica and a slot of the fast tier.
type tier interface {
	// awaitLevel returns nil once all replicas support lock-service sessions, or numbered ones.
	awaitLevel(ctx context.Context, g *serviceGroup, numbered bool) error
	// limitLease shortens a lease to what the tier can guarantee. The lease counts from begun, by the lease clock.
	limitLease(lease, begun time.Duration) time.Duration
	// grantLease returns the lease for the response to a granted acquire.
	grantLease(ctx context.Context, x *hostedCall) (time.Duration, error)
	// undoOpenLocked is called when a session was opened for a caller that has hung up. The caller holds Env.Mu.
	undoOpenLocked(g *serviceGroup, open *wire.Command)
}

// A serviceGroup is one group of a service's state.
type serviceGroup struct {
	*local.Group
	srv *service
}

func newService(ls *local.State, tenants *tenant.Registry, t tier) *service {
	srv := &service{Env: ls.Env, tier: t, local: ls, tenants: tenants, complaints: rate.Sometimes{First: 10, Interval: time.Second}}
	for _, g := range ls.Groups {
		srv.groups = append(srv.groups, &serviceGroup{Group: g, srv: srv})
	}
	ls.Observe(srv)
	ls.Manager.OnAbandoned(func(group int, c *wire.Command, hold uint64) { srv.groups[group].undoLocked(c, hold) })
	return srv
}

func (srv *service) groupOf(name string) *serviceGroup {
	return srv.groups[srv.local.GroupOf(name).Index]
}

// EffectApplied implements local.Observer.
func (srv *service) EffectApplied(group int, e *lockfsm.Effect) {
	if len(srv.hosted) > 0 {
		srv.groups[group].tellHostedLocked(e)
	}
}

// StateReplaced implements local.Observer.
func (srv *service) StateReplaced(group int) {
	for client := range srv.hosted {
		srv.groups[group].recountHostedLocked(client)
	}
}

// EntryApplied implements local.Observer.
func (srv *service) EntryApplied(int) {}

// LeaderChanged implements local.Observer.
func (srv *service) LeaderChanged(int) {}
