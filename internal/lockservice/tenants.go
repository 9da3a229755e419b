package lockservice

import (
	"context"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A trackedSession tracks the quota usage and in-flight acquires of a session of the lock service, which serves clients
// in other languages. It exists from the session's first call on this replica until the session ends. srv.Mu guards all
// fields.
//
// The state machine registers each such session as a client (a sessions.Process) with a single session. Clients and
// replicas share one ID space, so the client number is in the ID's Replica field. The ID's Epoch is always
// wire.ServiceClientEpoch.
type trackedSession struct {
	tenant.Usage
	openedHere bool                          // this replica opened the session
	ended      bool                          // the session has ended
	calls      map[link.Claim][]*acquireCall // in-flight acquires, by lock name and the caller's request number (0 if none)
}

// wakeLocked wakes all of the session's calls to recheck the state. The caller must hold srv.Mu.
func (u *trackedSession) wakeLocked() {
	for _, calls := range u.calls {
		for _, ac := range calls {
			proc.Signal(ac.wake)
		}
	}
}

// admitSession reserves capacity for a new session and applies the tenant's rate limit. A tenant (a set of callers that
// share limits) may open a session only while its open sessions are fewer than the unused capacity, which leaves
// capacity for other tenants.
func (h handler) admitSession(ctx context.Context) error {
	srv := h.srv
	srv.Mu.Lock()
	replicaCapacity := h.caller.MaxClients // a setting of the replica, which each Caller carries
	callerTenant, free := srv.tenants.GetLocked(h.caller), replicaCapacity
	for _, t := range srv.tenants.AllLocked() {
		free -= t.SessionsOpenedHere
	}
	full := callerTenant.SessionsOpenedHere >= free
	if !full {
		callerTenant.SessionsOpenedHere++
	}
	srv.Mu.Unlock()
	if full {
		srv.warnLimiter.Do(func() { srv.Log.Warn("too many lock-service sessions", "name", h.caller.Name, "host", h.caller.Host) })
		return fmt.Errorf("%w: too many sessions of this caller are open: close the unused ones", errs.ErrBusy)
	}
	waitCtx, cancel := context.WithTimeout(ctx, srv.ElectionTimeout)
	defer cancel()
	// An enrollment is the registration of a new client. Each lock-service session is registered as a client.
	if callerTenant.EnrollmentLimiter.Wait(waitCtx) == nil {
		return nil
	}
	// No session will be opened, so give back the reserved capacity. When trackSession is passed an empty session, it
	// tracks nothing and only releases the reservation.
	h.trackSession(serviceSession{}, true /* hasReservation */)
	if err := ctx.Err(); err != nil {
		return err
	}
	return fmt.Errorf("%w: this caller opens more than %d sessions a second", errs.ErrBusy, tenant.EnrollmentsPerSecond)
}

// reserveQuota counts the call against its tenant's quotas, and against the limit on the tenant's total of holds, waits
// and sessions. It does nothing if the session already has this claim (lock request).
func (ac *acquireCall) reserveQuota() (err error) {
	if exists := ac.currentClaim().seq != 0; exists {
		return nil
	}
	if err := ac.srv.tenants.CountTowardLimit(ac.tracked.Tenant, 1 /* hold or wait */); err != nil {
		return err
	}
	ac.srv.Mu.Lock()
	defer ac.srv.Mu.Unlock()
	if ac.tracked.HasQuotas() && ac.reservation == nil {
		mayWait := ac.deadline > ac.start
		ac.reservation, err = ac.tracked.Reserve(ac.request.Name, mayWait)
	}
	return err
}

// handleEffectLocked wakes the calls that an effect (a result of an applied entry) concerns, and updates the session's
// usage. The caller must hold srv.Mu.
func (g *serviceGroup) handleEffectLocked(e *lockfsm.Effect) {
	client := e.Session.Replica
	u := g.srv.tracked[client]
	if u == nil {
		return
	}
	for _, ac := range u.calls[link.Claim{Name: e.Name, Number: e.RequestSeq}] {
		proc.Signal(ac.wake)
		if e.Kind == lockfsm.Granted || e.Kind == lockfsm.Queued { // ApplyEffect counts the claim from now on
			ac.cancelReservationLocked()
		}
	}
	u.ApplyEffect(g.Index, e)
	if e.Kind == lockfsm.Ended {
		g.recountUsageLocked(client)
	}
}

// recountUsageLocked rebuilds a session's usage from the state machine, and wakes its calls. The caller must hold the
// state machine's lock and srv.Mu.
func (g *serviceGroup) recountUsageLocked(client uint64) {
	u := g.srv.tracked[client]
	if u == nil {
		return
	}
	u.wakeLocked()
	record := g.Machine.ViewLocked().Registry().Process(client, wire.ServiceClientEpoch)
	if record == nil {
		record = new(sessions.Process)
	}
	u.Recount(g.Index, g.Machine.ViewLocked(), record)
	isFirstGroup, numSessions := g.Index == 0, record.Len()
	u.ended = u.ended || isFirstGroup && numSessions == 0 // the first group decides whether a session exists
	g.srv.maybeUntrackLocked(client)
}

// maybeUntrackLocked stops tracking a session that has ended and has no calls in flight. The caller must hold srv.Mu.
func (sv *service) maybeUntrackLocked(client uint64) {
	u := sv.tracked[client]
	if u == nil || !u.ended || len(u.calls) > 0 {
		return
	}
	delete(sv.tracked, client)
	u.Clear()
	u.Tenant.RemoveClientLocked(sessions.ID{Replica: client, Epoch: wire.ServiceClientEpoch})
	u.Tenant.SessionsServedHere--
	if u.openedHere {
		u.Tenant.SessionsOpenedHere--
	}
	sv.tenants.RemoveIfIdleLocked(u.Tenant)
}

func (ac *acquireCall) cancelReservationLocked() {
	if ac.reservation != nil {
		ac.tracked.Cancel(ac.reservation)
		ac.reservation = nil
	}
}
