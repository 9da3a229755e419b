package lockservice

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Replica is the lock service of a replica. It serves strict names itself, and forwards calls about fast names to
// the owners of their slots.
type Replica struct {
	*service
	reader protocol.Reader // reads both tiers
	slots  Forwarder
}

// NewReplica returns the lock service of a replica, and makes it an observer of the state.
func NewReplica(ls *local.State, tenants *tenant.Registry, reader protocol.Reader, slots Forwarder) *Replica {
	r := &Replica{reader: reader, slots: slots}
	r.service = newService(ls, tenants, r)
	return r
}

// Hosting returns the lock service as one caller sees it.
func (r *Replica) Hosting(caller *link.Caller) link.NumberedHosting {
	return router{hosting{srv: r.service, caller: caller}, r}
}

// AddStats adds the number of sessions that were opened here.
func (r *Replica) AddStats(s *locktype.Stats) {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	for _, t := range r.tenants.AllLocked() {
		s.Hosted += t.Opened
	}
}

func (r *Replica) awaitLevel(ctx context.Context, g *serviceGroup, numbered bool) error {
	if numbered {
		return g.awaitLevel(ctx, lockfsm.NumberedLevel, "numbered sessions")
	}
	return g.awaitLevel(ctx, protocol.ClientLevel, "sessions over the wire")
}

func (r *Replica) limitLease(lease, _ time.Duration) time.Duration { return lease }

// grantLease may renew the session once more. A lease counts from before the request, less an eighth of the wait for clock
// drift, so little or nothing may be left after a long wait. The renewal then adds a grace period for what the TTL does not
// cover. That is at most the lease of twice the TTL, since a dead caller keeps all its locks for so long.
func (r *Replica) grantLease(ctx context.Context, x *hostedCall) (time.Duration, error) {
	s := x.session
	lease, waited, least := r.leaseOf(s, x.begun, x.sent), r.LeaseClock()-x.begun, sessions.Trust(s.ttl)/2
	if lease-waited >= least || s.numbered ||
		slices.ContainsFunc(r.groups, func(g *serviceGroup) bool { return g.Level() < lockfsm.NumberedLevel }) {
		return lease, nil
	}
	c, covered := s.about(wire.Renew, "", 0), sessions.Trust(s.ttl)
	margin := waited - session.DiscountDrift(waited)
	grace := min((least+margin)*8/7+time.Millisecond, sessions.Lease(2*s.ttl)).Truncate(time.Millisecond)
	if session.DiscountDrift(grace) > max(covered, margin) {
		c.Extras.Delay, covered = session.Milliseconds(grace), session.DiscountDrift(grace)
	}
	_, err := r.speakInAll(ctx, s, nil, c)
	return session.DiscountDrift(waited) + covered, err
}

func (r *Replica) undoOpenLocked(g *serviceGroup, open *wire.Command) {
	s := hostedSession{id: g.Machine.ViewLocked().Client(open.Extras.Key)}
	s.id.Seq = 1
	g.RevertLocked(s.about(wire.Close, "", 0))
}

// A router implements link.NumberedHosting. It takes each call to the tier of its name.
type router struct {
	hosting
	replica *Replica
}

func (h router) Acquire(ctx context.Context, secret, name string, wait time.Duration, options any) (link.Grant, error) {
	return h.AcquireClaim(ctx, secret, link.Claim{Name: name}, wait, options)
}

func (h router) AcquireClaim(ctx context.Context, secret string, c link.Claim, wait time.Duration, options any) (link.Grant, error) {
	x, err := h.newAcquire(ctx, secret, c, wait, options.([]session.AcquireOption))
	if err != nil {
		return link.Grant{}, err
	}
	if !shard.IsFast(c.Name) {
		return h.acquire(ctx, wire.Take, x)
	}
	o := &x.request.Options
	return h.askSlot(ctx, shard.SlotOf(c.Name), x.session, secret, x.begun, protocol.ServiceQuery{
		Op: wire.Take, Lock: c.Name, Number: c.Number, Wait: wait,
		Mode: o.Mode, Permits: o.Permits, Limit: o.Limit, MaxQueue: o.MaxQueue, Delay: o.Delay, Value: o.Value,
	})
}

func (h router) Release(ctx context.Context, secret, name string, token fencing.Token) error {
	return h.ReleaseClaim(ctx, secret, link.Claim{Name: name}, token)
}

func (h router) ReleaseClaim(ctx context.Context, secret string, c link.Claim, token fencing.Token) error {
	r, err := h.newRelease(ctx, secret, c, token, h.srv.LeaseClock())
	if err != nil {
		return err
	}
	if !shard.IsFast(c.Name) {
		return r.run(ctx)
	}
	_, err = h.askSlot(ctx, shard.SlotOf(c.Name), r.session, secret, r.arrived,
		protocol.ServiceQuery{Op: wire.Release, Lock: c.Name, Number: c.Number, Token: token})
	return err
}

// Close asks the slots even if the session has ended: this may be the retry of a call that did not reach them all.
func (h router) Close(ctx context.Context, secret string) error {
	err := h.close(ctx, secret)
	if err == nil || errors.Is(err, errs.ErrSessionExpired) {
		return cmp.Or(h.closeInSlots(ctx, secret), err)
	}
	return err
}

// pageSize is how many locks Page returns at most.
const pageSize = 1000

func (h router) Page(ctx context.Context, prefix, after string) (any, error) {
	page := make([]locktype.LockInfo, 0, pageSize)
	for l, err := range h.replica.reader.ListAfter(ctx, prefix, after) {
		if err != nil {
			return nil, err
		}
		if page = append(page, l); len(page) == pageSize {
			break
		}
	}
	return page, nil
}
