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

// A hostedUse is what a replica counts of a hosted session that it has served, until the session ends. Env.Mu guards all of it.
type hostedUse struct {
	tenant.Usage
	opened bool                         // here
	over   bool                         // it has ended
	calls  map[link.Claim][]*hostedCall // that are under way here, by the name that they want and their number, if any
}

// wakeLocked has all calls of the session look again. Env.Mu is held.
func (u *hostedUse) wakeLocked() {
	for _, calls := range u.calls {
		for _, x := range calls {
			proc.Signal(x.news)
		}
	}
}

// enter finds a place for a new session. A guest may have as many as it leaves to the others, so these always find one.
func (h hosting) enter(ctx context.Context) error {
	srv := h.srv
	srv.Mu.Lock()
	guest, left := srv.tenants.GetLocked(h.caller), h.caller.MaxClients
	for _, g := range srv.tenants.AllLocked() {
		left -= g.Opened
	}
	full := guest.Opened >= left
	if !full {
		guest.Opened++
	}
	srv.Mu.Unlock()
	if full {
		srv.complaints.Do(func() { srv.Log.Warn("too many sessions over the wire", "name", h.caller.Name, "host", h.caller.Host) })
		return fmt.Errorf("%w: too many sessions of this caller are open: close those that it needs no more", errs.ErrBusy)
	}
	patience, cancel := context.WithTimeout(ctx, srv.ElectionTimeout)
	defer cancel()
	if guest.Enrollments.Wait(patience) == nil {
		return nil
	}
	h.use(hostedSession{}, true)
	if err := ctx.Err(); err != nil {
		return err
	}
	return fmt.Errorf("%w: this caller opens more than %d sessions a second", errs.ErrBusy, tenant.MaxEnrollments)
}

// count admits the call to the bounds of its guest, unless it asks again for what the session has.
func (x *hostedCall) count() (err error) {
	if x.look().seq != 0 {
		return nil
	}
	if err := x.srv.tenants.Spend(x.use.Tenant, 1); err != nil {
		return err
	}
	x.srv.Mu.Lock()
	defer x.srv.Mu.Unlock()
	if x.use.HasQuotas() && x.counted == nil {
		x.counted, err = x.use.Reserve(x.request.Name, x.until > x.begun)
	}
	return err
}

// tellHostedLocked has calls look again that an effect concerns, and keeps count of what it changes. Env.Mu is held.
func (g *serviceGroup) tellHostedLocked(e *lockfsm.Effect) {
	u := g.srv.hosted[e.Session.Replica]
	if u == nil {
		return
	}
	name := e.Name
	if e.Kind == lockfsm.TimerStarted && e.Timer == lockfsm.Grace { // a call that still waits is to rejoin the claim
		name = g.Machine.ViewLocked().TimeoutName(e.Session.Replica, e.Hold)
	}
	for _, number := range [...]uint64{0, e.Hold} {
		for _, x := range u.calls[link.Claim{Name: name, Number: number}] {
			proc.Signal(x.news)
			if e.Kind == lockfsm.Granted || e.Kind == lockfsm.Queued { // and so counts from now on as what it is
				x.uncountLocked()
			}
		}
	}
	u.Follow(g.Index, e)
	if e.Kind == lockfsm.Ended {
		g.recountHostedLocked(e.Session.Replica)
	}
}

// recountHostedLocked counts what a session has by what the state shows, and has its calls look again. The state machine's
// lock and Env.Mu are held.
func (g *serviceGroup) recountHostedLocked(client uint64) {
	u := g.srv.hosted[client]
	if u == nil {
		return
	}
	u.wakeLocked()
	p := g.Machine.ViewLocked().Registry().Process(client, wire.ServiceEpoch)
	if p == nil {
		p = new(sessions.Process)
	}
	u.Recount(g.Index, g.Machine.ViewLocked(), p)
	u.over = u.over || g.Index == 0 && p.Len() == 0
	g.srv.forgetHostedLocked(client)
}

// forgetHostedLocked forgets a session that has ended, once no call looks for it. Env.Mu is held.
func (srv *service) forgetHostedLocked(client uint64) {
	u := srv.hosted[client]
	if u == nil || !u.over || len(u.calls) > 0 {
		return
	}
	delete(srv.hosted, client)
	u.Clear()
	u.Tenant.RemoveClientLocked(sessions.ID{Replica: client, Epoch: wire.ServiceEpoch})
	u.Tenant.Served--
	if u.opened {
		u.Tenant.Opened--
	}
	srv.tenants.RemoveIfIdleLocked(u.Tenant)
}

func (x *hostedCall) uncountLocked() {
	if x.counted != nil {
		x.use.Cancel(x.counted)
		x.counted = nil
	}
}
