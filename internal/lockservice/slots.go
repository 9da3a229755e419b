package lockservice

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Forwarder sends calls from a replica to the owners of the slots (shards) of the in-memory fast tier. Each slot is
// owned by one replica at a time.
type Forwarder interface {
	// OwnerOf returns the replica that owns a slot according to the local state, or 0.
	OwnerOf(slot int) uint64
	// Forward sends a call to the owner of a slot, and resends it to each new owner until it gets a response.
	Forward(ctx context.Context, slot int, call *SlotCall) error
}

// A SlotCall is a request of the lock service (the API for clients in other languages) that is being forwarded to the
// owner of a slot.
type SlotCall struct {
	srv     *service
	session serviceSession
	query   protocol.ServiceQuery
	arrived time.Duration // when the request arrived, by srv.LeaseClock
	wait    time.Duration // how long after its arrival the call may wait for the lock

	sessionEnded bool                      // the session ended before a response arrived
	response     *protocol.ServiceResponse // nil until the owner has responded
}

// Next returns the query to send, or nil to stop. It is called again whenever the link (connection) to the owner
// closes.
func (c *SlotCall) Next() *protocol.Query {
	srv, s, q := c.srv, c.session, &c.query
	// The session may have ended while the slot had no owner.
	//
	// The state machine keeps a separate client record for each lock-service session, so the session has ended if that
	// record has no sessions left. Clients and replicas share one ID space, so the Replica field holds the record's ID.
	clientID := s.id.Replica
	if c.sessionEnded = q.Op == wire.AcquireWithOptions && !srv.groups[0].HasSessions(clientID, s.id.Epoch); c.sessionEnded {
		return nil
	}
	q.Age = srv.LeaseClock() - c.arrived
	q.Wait = max(c.wait-q.Age, 0)
	return &protocol.Query{Kind: protocol.QueryService, Service: q}
}

// HandleResponse records the owner's response. It returns false, since no more responses are expected.
func (c *SlotCall) HandleResponse(resp protocol.ServiceResponse) bool {
	c.response = &resp
	return false
}

// CallLocal calls an owner in this process, in the calling goroutine. It reports whether the call is complete.
func (c *SlotCall) CallLocal(ctx context.Context, owner *Slot) bool {
	if !owner.TrackGoroutine() { // the slot is shutting down
		return false
	}
	defer owner.Goroutines.Done()
	q := c.Next()
	if q == nil {
		return true
	}
	resp, ok := owner.ServeForwarded(ctx, q.Service)
	if ok {
		c.response = &resp
	}
	return ok
}

// proxyEndedError returns the error of an acquire whose proxy session has ended. ErrSessionExpired would tell the caller that
// all its locks are lost, so it is only for a session that has ended in the strict tier too.
func (c *SlotCall) proxyEndedError(ctx context.Context) error {
	if err := c.srv.groups[0].ReadBarrier(ctx); err != nil {
		return err
	}
	switch id := c.session.id; {
	case !c.srv.groups[0].HasSessions(id.Replica, id.Epoch):
		return errUnknownSession
	case c.session.numbered:
		return errClaimEnded(c.query.Lock, c.query.Number)
	}
	// Callers retry after ErrNoQuorum, which is also what Go clients get when a slot loses their locks.
	return fmt.Errorf("acquire %q: %w: the session is open, but its claims in this slot of the fast tier have ended: retry", c.query.Lock, errs.ErrNoQuorum)
}

// forwardToSlot forwards a call to the owner of a slot, and converts the response. arrived is as in SlotCall.
func (rt router) forwardToSlot(
	ctx context.Context, slot int, s serviceSession, secret string, arrived time.Duration, q protocol.ServiceQuery,
) (link.Grant, error) {
	key := rt.sessionKey(secret)
	tenantName := rt.caller.Guest() // Guest returns the name of the caller's tenant (a set of callers that share limits)
	q.Session, q.SessionOwner, q.TTL, q.Tenant = hex.EncodeToString(key[:]), s.owner, s.ttl, tenantName
	q.Quotas, _ = rt.caller.Quotas.([]locktype.Quota)
	c := &SlotCall{srv: rt.srv, session: s, query: q, arrived: arrived, wait: q.Wait}
	err := rt.replica.slots.Forward(ctx, slot, c)
	resp := c.response
	switch {
	case err != nil:
		return link.Grant{}, err
	case c.sessionEnded:
		return link.Grant{}, errUnknownSession
	case resp.HeldErr != nil:
		err = resp.HeldErr
	case resp.ModeErr != nil:
		err = resp.ModeErr
	case resp.QuotaErr != nil:
		err = resp.QuotaErr
	case resp.PossibleDuplicate:
		err = ErrPossibleDuplicate
	case resp.Cause == lockfsm.CauseRequestEnded: // the claim (lock request) with this number was already released or canceled
		err = errClaimEnded(q.Lock, q.Number)
	case resp.Cause != 0 && q.Op == wire.AcquireWithOptions && errors.Is(machine.ErrorOf(resp.Cause), errs.ErrSessionExpired):
		err = c.proxyEndedError(ctx)
	case resp.Cause != 0:
		err = fmt.Errorf("%s %q: %w", q.Op, q.Lock, machine.ErrorOf(resp.Cause))
	case q.Op == wire.AcquireWithOptions:
		// The slot's owner counts the granted lease from when the query was sent, but the caller counts it from before
		// its request arrived here. Add the time between the two, less a margin for clock drift.
		resp.Grant.Lease += session.DiscountDrift(c.query.Age)
	}
	return resp.Grant, err
}

// closeInSlots releases a session's locks in the fast tier. It waits until each owner has responded, or has lost its
// slot and with it the lock table.
func (rt router) closeInSlots(ctx context.Context, secret string) error {
	srv := rt.srv
	var all errgroup.Group
	for slot := range shard.Slots {
		all.Go(func() error {
			for rt.replica.slots.OwnerOf(slot) != 0 {
				attemptCtx, cancel := srv.Clock.WithTimeout(ctx, srv.ElectionTimeout/2)
				_, err := rt.forwardToSlot(attemptCtx, slot, serviceSession{}, secret, srv.LeaseClock(), protocol.ServiceQuery{Op: wire.Close})
				timedOut := attemptCtx.Err() != nil && ctx.Err() == nil
				cancel()
				switch {
				case err == nil, errors.Is(err, errs.ErrSessionExpired):
					return nil
				case !timedOut:
					return fmt.Errorf("the session is closed, but slot %d of the fast tier may still hold its locks: retry the call: %w", slot, err)
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// A Slot is the lock service of one slot of the fast tier, on the replica that owns the slot. It serves the calls that
// replicas forward to it. Each session in the slot is a proxy for a session of the strict (Raft) tier.
type Slot struct {
	*service
	remaining func() time.Duration // how much longer this replica is guaranteed to own the slot
}

// NewSlot returns the lock service of a slot, which subscribes to changes of the slot's state machine in ls.
func NewSlot(ls *local.State, tenants *tenant.Registry, remaining func() time.Duration) *Slot {
	sl := &Slot{remaining: remaining}
	sl.service = newService(ls, tenants, sl)
	return sl
}

// limitLease shortens a lease so that it expires before this replica can lose the slot. leaseStart is a reading of
// sl.LeaseClock.
func (sl *Slot) limitLease(lease, leaseStart time.Duration) time.Duration {
	now := sl.LeaseClock()
	return max(min(lease, session.DiscountDrift(now-leaseStart+sl.remaining())), 0)
}

// undoOpenLocked is called when a session was opened for a caller that has hung up. A slot deliberately does nothing
// and lets the session expire, since another call may have opened the same session.
func (sl *Slot) undoOpenLocked(*serviceGroup, *wire.Command) {}

// ServeForwarded serves a forwarded call. It returns false for a failure that is unrelated to the lock, after which the
// call should be retried at the next owner.
func (sl *Slot) ServeForwarded(ctx context.Context, q *protocol.ServiceQuery) (resp protocol.ServiceResponse, ok bool) {
	var err error
	// The Caller built here has no certificate name, so its Host determines its tenant. Each forwarded tenant therefore
	// gets a pseudo-host of its own. The text of the prefix matters only in that no real host starts with it.
	const pseudoHostPrefix = "hosted, "
	h := handler{sl.service, &link.Caller{Host: pseudoHostPrefix + q.Tenant, Quotas: q.Quotas, MaxClients: math.MaxInt}}
	resp.Grant, err = h.serveInSlot(ctx, q)
	switch {
	case err == nil, errors.As(err, &resp.HeldErr), errors.As(err, &resp.ModeErr), errors.As(err, &resp.QuotaErr):
	case err == ErrPossibleDuplicate:
		resp.PossibleDuplicate, resp.Cause = true, lockfsm.CauseNotFound // older replicas read only Cause
	case errors.Is(err, link.ErrClaimEnded):
		resp.Cause = lockfsm.CauseRequestEnded
	default:
		// Search the range of causes for the one that matches err.
		const firstCause, lastCause = lockfsm.CauseHeld, lockfsm.CauseNoWaiter
		for resp.Cause = firstCause; !errors.Is(err, machine.ErrorOf(resp.Cause)); resp.Cause++ {
			if resp.Cause == lastCause {
				return resp, false
			}
		}
	}
	return resp, true
}

// serveInSlot serves a forwarded query with the same code as the strict tier, and opens the proxy session if necessary.
func (h handler) serveInSlot(ctx context.Context, q *protocol.ServiceQuery) (grant link.Grant, err error) {
	arrived, c := h.srv.LeaseClock()-q.Age, link.Claim{Name: q.Lock, Number: q.Number}
	serve := func() {
		switch q.Op {
		case wire.AcquireWithOptions:
			var ac *acquireCall
			ac, err = h.newAcquire(ctx, q.Session, c, q.Wait, []session.AcquireOption{func(o *session.AcquireOptions) {
				*o = session.AcquireOptions{Mode: q.Mode, Permits: q.Permits, Limit: q.Limit, MaxQueue: q.MaxQueue, Delay: q.Delay, Value: q.Value}
			}})
			if err == nil {
				grant, err = h.acquire(ctx, q.Rejoin, ac)
			}
		case wire.Release:
			var r releaseCall
			if r, err = h.newRelease(ctx, q.Session, c, q.Token, arrived); err == nil {
				err = r.run(ctx)
			}
		default:
			err = h.closeSession(ctx, q.Session)
		}
	}
	// A numbered release opens the session too, so that a delayed Acquire with the same number has no effect.
	if serve(); err == errUnknownSession && (q.Op == wire.AcquireWithOptions || q.Number != 0) {
		if err = h.openInSlot(ctx, q); err == nil {
			serve()
		}
	}
	switch {
	case !errors.Is(err, errs.ErrSessionExpired), q.Op == wire.AcquireWithOptions:
		return grant, err
	case q.Op == wire.Release:
		return grant, errs.ErrNotHeld
	}
	return grant, nil
}

// openInSlot opens the slot's proxy for a lock-service session. The proxy's TTL bounds the lease of each lock. It is at
// most the shortest TTL that the cluster allows, because this replica owns the slot under a lease with that TTL, and
// cannot guarantee more.
func (h handler) openInSlot(ctx context.Context, q *protocol.ServiceQuery) error {
	c := wire.Command{Op: wire.OpenServiceSession, TTL: session.Milliseconds(min(q.TTL, limits.MinTTLElectionTimeouts*h.srv.ElectionTimeout)), Owner: q.SessionOwner,
		Extras: &wire.Extras{Key: h.sessionKey(q.Session)}}
	if q.Number != 0 {
		c.Op = wire.OpenNumberedServiceSession
	}
	_, err := h.openInGroups(ctx, c)
	return err
}
