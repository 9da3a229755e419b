package lockservice

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Replica is a replica's part of the lock service, which serves clients in other languages. It serves names of the
// strict (Raft) tier itself, and forwards calls for names of the in-memory fast tier to the owners of their slots
// (shards).
type Replica struct {
	*service
	reader protocol.Reader // reads both tiers
	slots  Forwarder
}

// NewReplica returns the lock service of a replica. The service subscribes to changes of the state machines in ls.
// maxTTL is that of protocol.Welcome.
func NewReplica(ls *local.State, tenants *tenant.Registry, reader protocol.Reader, slots Forwarder, maxTTL time.Duration) *Replica {
	r := &Replica{reader: reader, slots: slots}
	r.service = newService(ls, tenants, r)
	r.maxTTL = maxTTL
	return r
}

// Hosting returns the lock service's API for one caller, whose sessions the cluster hosts (keeps on its behalf).
func (r *Replica) Hosting(caller *link.Caller) Hosting {
	return r.HostingForwarded(caller, 0)
}

// HostingForwarded is like Hosting, for a call that has already spent age at another instance.
func (r *Replica) HostingForwarded(caller *link.Caller, age time.Duration) Hosting {
	return router{handler{srv: r.service, caller: caller}, r, age}
}

// AddStats adds the number of live sessions that were opened here to s.Hosted.
func (r *Replica) AddStats(s *locktype.Stats) {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	for _, t := range r.tenants.AllLocked() {
		s.Hosted += t.SessionsOpenedHere
	}
}

// limitLease returns lease unchanged. Unlike a slot, the strict tier never shortens a lease.
func (r *Replica) limitLease(lease, leaseStart time.Duration) time.Duration { return lease }

// undoOpenLocked queues a Close command for the session that open created. The state machine records each session as a
// client of its own, under the hash of the session's secret (Key).
func (r *Replica) undoOpenLocked(g *serviceGroup, open *wire.Command) {
	s := serviceSession{id: g.Machine.ViewLocked().Client(open.Extras.Key)}
	s.id.Seq = onlySessionSeq
	g.EnqueueUndoLocked(s.command(wire.Close, noLockName, noRequestSeq))
}

// A router implements Hosting. It routes each call to the tier of its lock name. In its methods, secret is
// the secret ID of the caller's session, and a link.Claim is a lock name with the caller's number for the request, or 0
// if the session is not numbered.
type router struct {
	handler
	replica *Replica
	age     time.Duration // see HostingForwarded
}

func (rt router) AcquireClaim(ctx context.Context, secret string, c link.Claim, wait time.Duration, options []session.AcquireOption) (link.Grant, error) {
	ac, err := rt.newAcquire(ctx, secret, c, wait, options)
	if err != nil {
		return link.Grant{}, err
	}
	holdsOnly := !ac.session.numbered && !actsAsEarlierRelease(ctx)
	grant, err := rt.acquireInTier(ctx, secret, holdsOnly, ac)
	if holdsOnly && (errors.Is(err, ErrPossibleDuplicate) || errors.Is(err, errs.ErrHeld)) {
		return link.Grant{}, ac.session.unnumberedError()
	}
	return grant, err
}

func (rt router) acquireInTier(ctx context.Context, secret string, holdsOnly bool, ac *acquireCall) (link.Grant, error) {
	name, o := ac.request.Name, &ac.request.Options
	if !shard.IsFast(name) {
		return rt.acquire(ctx, holdsOnly, ac)
	}
	wait := ac.deadline - ac.start
	if holdsOnly {
		wait = 0 // an owner of an earlier release would go on waiting
	}
	return rt.forwardToSlot(ctx, shard.SlotOf(name), ac.session, secret, ac.start, protocol.ServiceQuery{
		Op: wire.AcquireWithOptions, Lock: name, Number: ac.number, Wait: wait, Rejoin: holdsOnly,
		Mode: o.Mode, Permits: o.Permits, Limit: o.Limit, MaxQueue: o.MaxQueue, Delay: o.Delay, Value: o.Value,
	})
}

func (rt router) ReleaseClaim(ctx context.Context, secret string, c link.Claim, token fencing.Token) error {
	r, err := rt.newRelease(ctx, secret, c, token, rt.srv.LeaseClock()-rt.age)
	if err != nil {
		return err
	}
	if !shard.IsFast(c.Name) {
		return r.run(ctx)
	}
	_, err = rt.forwardToSlot(ctx, shard.SlotOf(c.Name), r.session, secret, r.arrived,
		protocol.ServiceQuery{Op: wire.Release, Lock: c.Name, Number: c.Number, Token: token})
	return err
}

// Close closes the session in both tiers. It contacts the slots even if the session has ended, since this may be the
// retry of a call that did not reach them all.
func (rt router) Close(ctx context.Context, secret string) error {
	err := rt.closeSession(ctx, secret)
	if err == nil || errors.Is(err, errs.ErrSessionExpired) {
		return cmp.Or(rt.closeInSlots(ctx, secret), err)
	}
	return err
}

// pageSize is the maximum number of locks that Page returns.
const pageSize = 1000

func (rt router) Page(ctx context.Context, prefix, after string) ([]locktype.LockInfo, error) {
	return Page(ctx, rt.replica.reader, prefix, after)
}

// Page implements Hosting.Page with any reader.
func Page(ctx context.Context, reader protocol.Reader, prefix, after string) ([]locktype.LockInfo, error) {
	page := make([]locktype.LockInfo, 0, pageSize)
	for l, err := range reader.ListAfter(ctx, prefix, after) {
		if err != nil {
			return nil, err
		}
		if page = append(page, l); len(page) == pageSize {
			break
		}
	}
	return page, nil
}
