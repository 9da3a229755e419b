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
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Forwarder takes calls from a replica to the owners of the slots of the fast tier.
type Forwarder interface {
	// OwnerOf returns the replica that owns a slot as far as this one knows, or 0.
	OwnerOf(slot int) uint64
	// Forward sends a call to the owner of a slot, and again to each new owner until it is answered.
	Forward(ctx context.Context, slot int, call *SlotCall) error
}

// A SlotCall is a request of a hosted session on its way to the owner of a slot.
type SlotCall struct {
	srv      *service
	session  hostedSession
	question protocol.ServiceQuery
	arrived  time.Duration // by the trust clock
	wait     time.Duration // for how long from then on it may wait

	asked  bool                      // it was sent over some link
	closed bool                      // its session has ended
	told   *protocol.ServiceResponse // nil until the owner has answered
}

// Next returns the query to send, or nil to stop. It is called again whenever the link to the owner ends. linked says whether
// there is a link now.
func (c *SlotCall) Next(linked bool) *protocol.Query {
	if c.told != nil {
		return nil
	}
	srv, s, q := c.srv, c.session, &c.question
	// The session may have ended while the slot had no owner. One without numbers need not be renewed beside its wait.
	if c.closed = q.Op == wire.Take && s.numbered && !srv.groups[0].HasSessions(s.id.Replica, s.id.Epoch); c.closed {
		return nil
	}
	q.Age = srv.LeaseClock() - c.arrived
	q.Wait = max(c.wait-q.Age, 0)
	// A call that only meets a slot on the move goes on: its caller has had no time to repeat it.
	q.Rejoin = c.asked && q.Number == 0 && q.Age > srv.ElectionTimeout/2
	c.asked = c.asked || linked
	return &protocol.Query{Kind: protocol.QueryService, Service: q}
}

// Answer records the response, and reports that no more are wanted.
func (c *SlotCall) Answer(a protocol.ServiceResponse) bool {
	c.told = &a
	return false
}

// AskDirectly asks an owner in this process, in the calling goroutine. It reports whether the owner has answered.
func (c *SlotCall) AskDirectly(ctx context.Context, owner *Slot) bool {
	if !owner.TrackGoroutine() {
		return false
	}
	defer owner.Goroutines.Done()
	q := c.Next(true)
	if q == nil {
		return true
	}
	a, ok := owner.Answer(ctx, q.Service, nil)
	if ok {
		c.told = &a
	}
	return ok
}

// askSlot has the owner of a slot do something for a hosted session, whose request arrived at a moment of the trust clock.
func (h router) askSlot(
	ctx context.Context, slot int, s hostedSession, secret string, arrived time.Duration, q protocol.ServiceQuery,
) (link.Grant, error) {
	key := h.key(secret)
	q.Session, q.Owner, q.TTL, q.Tenant = hex.EncodeToString(key[:]), s.owner, s.ttl, h.caller.Guest()
	q.Quotas, _ = h.caller.Quotas.([]locktype.Quota)
	c := &SlotCall{srv: h.srv, session: s, question: q, arrived: arrived, wait: q.Wait}
	err := h.replica.slots.Forward(ctx, slot, c)
	told := c.told
	switch {
	case err != nil:
		return link.Grant{}, err
	case c.closed:
		return link.Grant{}, errNotHosted
	case told.Held != nil:
		err = told.Held
	case told.Mode != nil:
		err = told.Mode
	case told.Quota != nil:
		err = told.Quota
	case told.Late:
		err = ErrDelayed
	case told.Cause == lockfsm.CauseEnded:
		err = errClaimEnded(q.Lock, q.Number)
	case told.Cause != 0:
		err = fmt.Errorf("%s %q: %w", q.Op, q.Lock, machine.ErrorOf(told.Cause))
	case q.Op == wire.Take: // the owner counts from when it was asked, and the caller from before the request arrived here
		told.Grant.Lease += session.DiscountDrift(c.question.Age)
	}
	return told.Grant, err
}

// closeInSlots frees what a hosted session has in the fast tier. It waits for each owner until that has answered, or has
// lost the slot and so its table.
func (h router) closeInSlots(ctx context.Context, secret string) error {
	srv := h.srv
	var all errgroup.Group
	for slot := range shard.Slots {
		all.Go(func() error {
			for h.replica.slots.OwnerOf(slot) != 0 {
				try, cancel := srv.Clock.WithTimeout(ctx, srv.ElectionTimeout/2)
				_, err := h.askSlot(try, slot, hostedSession{}, secret, srv.LeaseClock(), protocol.ServiceQuery{Op: wire.Close})
				again := try.Err() != nil && ctx.Err() == nil
				cancel()
				switch {
				case err == nil, errors.Is(err, errs.ErrSessionExpired):
					return nil
				case !again:
					return fmt.Errorf("the session is closed, but slot %d of the fast tier may still have locks of it: repeat the call: %w", slot, err)
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// A Slot is the lock service of one slot of the fast tier, on the replica that owns the slot. It serves the calls that
// replicas forward to it. Each session here stands for a session of the strict tier.
type Slot struct {
	*service
	remaining func() time.Duration // how long this replica certainly still owns the slot
}

// NewSlot returns the lock service of a slot, and makes it an observer of the slot's state.
func NewSlot(ls *local.State, tenants *tenant.Registry, remaining func() time.Duration) *Slot {
	sl := &Slot{remaining: remaining}
	sl.service = newService(ls, tenants, sl)
	return sl
}

// awaitLevel does not wait for numbered sessions. The session in the strict tier shows that the cluster has their level, and the
// entry raises that of the slot.
func (sl *Slot) awaitLevel(ctx context.Context, g *serviceGroup, numbered bool) error {
	if numbered {
		return nil
	}
	return g.awaitLevel(ctx, protocol.ClientLevel, "sessions over the wire")
}

// limitLease ends a lease before this replica can lose the slot.
func (sl *Slot) limitLease(lease, begun time.Duration) time.Duration {
	now := sl.LeaseClock()
	return max(min(lease, session.DiscountDrift(now-begun+sl.remaining())), 0)
}

func (sl *Slot) grantLease(_ context.Context, x *hostedCall) (time.Duration, error) {
	return sl.leaseOf(x.session, x.begun, x.sent), nil
}

// undoOpenLocked leaves the session to expire, since another call may have opened the same one.
func (sl *Slot) undoOpenLocked(*serviceGroup, *wire.Command) {}

// Answer serves a forwarded call. It returns false for a failure that is not about the lock, after which the next owner is to be
// asked. relay is as in hosting.
func (sl *Slot) Answer(ctx context.Context, q *protocol.ServiceQuery, relay *proc.Broadcast) (a protocol.ServiceResponse, ok bool) {
	var err error
	h := hosting{sl.service, &link.Caller{Host: "hosted, " + q.Tenant, Quotas: q.Quotas, MaxClients: math.MaxInt}, relay}
	a.Grant, err = h.inSlot(ctx, q)
	switch {
	case err == nil, errors.As(err, &a.Held), errors.As(err, &a.Mode), errors.As(err, &a.Quota):
	case err == ErrDelayed:
		a.Late, a.Cause = true, lockfsm.CauseNotFound // which is what a replica of an older version reads
	case errors.Is(err, link.ErrClaimEnded):
		a.Cause = lockfsm.CauseEnded
	default:
		for a.Cause = lockfsm.CauseHeld; !errors.Is(err, machine.ErrorOf(a.Cause)); a.Cause++ {
			if a.Cause == lockfsm.CauseNoWaiter {
				return a, false
			}
		}
	}
	return a, true
}

// inSlot serves a question with the code for strict names.
func (h hosting) inSlot(ctx context.Context, q *protocol.ServiceQuery) (g link.Grant, err error) {
	arrived, c := h.srv.LeaseClock()-q.Age, link.Claim{Name: q.Lock, Number: q.Number}
	serve := func() {
		switch q.Op {
		case wire.Take:
			op := wire.Take
			if q.Rejoin && h.srv.groups[0].Level() >= lockfsm.NumberedLevel {
				op = wire.Rejoin
			}
			var x *hostedCall
			x, err = h.newAcquire(ctx, q.Session, c, q.Wait, []session.AcquireOption{func(o *session.AcquireOptions) {
				*o = session.AcquireOptions{Mode: q.Mode, Permits: q.Permits, Limit: q.Limit, MaxQueue: q.MaxQueue, Delay: q.Delay, Value: q.Value}
			}})
			if err == nil {
				g, err = h.acquire(ctx, op, x)
			}
		case wire.Release:
			var r hostedRelease
			if r, err = h.newRelease(ctx, q.Session, c, q.Token, arrived); err == nil {
				err = r.run(ctx)
			}
		default:
			err = h.close(ctx, q.Session)
		}
	}
	// A numbered release opens the session too, so that its Acquire has no effect if it is still on its way.
	if serve(); err == errNotHosted && (q.Op == wire.Take || q.Number != 0) {
		if err = h.openInSlot(ctx, q); err == nil {
			serve()
		}
	}
	switch {
	case !errors.Is(err, errs.ErrSessionExpired), q.Op == wire.Take:
		return g, err
	case q.Op == wire.Release:
		return g, errs.ErrNotHeld
	}
	return g, nil
}

// openInSlot opens the session that stands for a hosted one in the slot. Its TTL bounds the lease of each lock, and no
// owner can promise more than that of its own session.
func (h hosting) openInSlot(ctx context.Context, q *protocol.ServiceQuery) error {
	c := wire.Command{Op: wire.OpenService, TTL: session.Milliseconds(min(q.TTL, limits.MinTTLElections*h.srv.ElectionTimeout)), Owner: q.Owner,
		Extras: &wire.Extras{Key: h.key(q.Session)}}
	if q.Number != 0 {
		c.Op = wire.OpenNumbered
	}
	_, err := h.open(ctx, c)
	return err
}
