package fast

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A ReplicaTier is a replica's part of the fast tier, which grants locks from memory. Fast lock names are hashed into
// slots. Each slot is served by its owner, the replica that holds the slot's lock in the strict (Raft-replicated) tier.
//
// The embedded Tier is the client side: it has a client for each slot in which the replica takes fast locks.
// ReplicaTier adds the server side: it acquires and serves slots, and routes links (client connections) to a slot's
// owner.
type ReplicaTier struct {
	*Tier
	replica           *local.Replica // state of the strict tier
	monitor           *members.Monitor
	self              sessions.ID // this incarnation (run) of the replica; see SetIncarnation
	rotation          candidateRotation
	numOwned          atomic.Int32 // number of slots that this replica owns
	legacyStrictLocks legacyLocks  // strict locks on fast names, taken before the cluster had a fast tier
	muxPool           muxPool
	pace              *reconnectPace
	likelyOwnersCache atomic.Pointer[likelyOwners]

	mu    sync.Mutex // guards owned; acquired before replica.Mu
	owned [shard.Slots]*ownedSlot
}

// NewReplicaTier returns the fast tier of a replica.
func NewReplicaTier(replica *local.Replica, mon *members.Monitor) *ReplicaTier {
	rt := &ReplicaTier{replica: replica, monitor: mon, legacyStrictLocks: legacyLocks{replica: replica}, pace: newReconnectPace(replica.Env)}
	rt.muxPool = muxPool{replica: replica, conns: make(map[uint64]*muxConn)}
	rt.Tier = NewTier(replica.Manager, replica, func(slot int) client.SlotRoute {
		return client.SlotRoute{Dial: rt.Dial(protocol.SlotHello{Slot: slot})}
	})
	rt.replicaIncarnation = func() (sessions.ID, bool) { return rt.self, true }
	return rt
}

// SetIncarnation sets the replica's incarnation. It must be called before any slot is used.
func (rt *ReplicaTier) SetIncarnation(self sessions.ID) { rt.self = self }

// HandOverAll tries to hand every slot that this replica owns over to the given replica.
func (rt *ReplicaTier) HandOverAll(ctx context.Context, to uint64) {
	for slot := range shard.Slots {
		if o := rt.lookupOwned(slot); o != nil {
			_ = o.handOver(ctx, to, protocol.FrameHandover)
		}
	}
}

// lookupOwned returns the slot if this replica owns it, and nil otherwise.
func (rt *ReplicaTier) lookupOwned(slot int) *ownedSlot {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if o := rt.owned[slot]; o != nil && proc.IsClosed(o.acquireDone) && o.acquireErr == nil {
		return o
	}
	return nil
}

// AddStats adds the fast tier's counters to s.
func (rt *ReplicaTier) AddStats(s *locktype.Stats) {
	rt.Tier.AddStats(s)
	s.SlotsOwned = int(rt.numOwned.Load())
}

// Describe returns the state of a lock. A stale read, which ctx requests, uses this replica's own copy and needs no
// quorum. Replicas keep no copy of fast locks, so a stale read of one fails with ErrNoQuorum.
func (rt *ReplicaTier) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	if protocol.StaleAllowed(ctx) && shard.IsFast(name) && check.ContextAndName(ctx, name) == nil {
		return locktype.LockInfo{}, fmt.Errorf("%q: a replica keeps no copy of the fast tier: %w", name, rt.replica.Manager.OutageError())
	}
	return rt.Tier.Describe(ctx, name)
}

// Sessions lists the sessions of the strict tier and, unless the read is stale, those that are active in a slot.
func (rt *ReplicaTier) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	strict, err := rt.replica.Sessions(ctx)
	if err != nil || protocol.StaleAllowed(ctx) {
		return strict, err
	}
	all := append(rt.activeSessions(ctx), strict...)
	slices.SortStableFunc(all, func(a, b locktype.SessionInfo) int { return a.ID.Compare(b.ID) })
	return slices.CompactFunc(all, func(a, b locktype.SessionInfo) bool { return a.ID == b.ID }), nil
}

// Forward passes a call of the lock service, which serves clients in other languages, to the owner of a slot. It opens
// the slot's client even if this replica is the owner, because the client's link keeps the slot from being released as
// idle.
func (rt *ReplicaTier) Forward(ctx context.Context, slot int, call *lockservice.SlotCall) error {
	return rt.withClientRetrying(ctx, slot, func(c *client.SlotClient) error {
		if o := rt.lookupOwned(slot); o != nil {
			if call.CallLocal(ctx, o.service) {
				return nil
			}
			if ctx.Err() != nil {
				return c.Manager.NoResponseError(ctx.Err())
			}
		}
		return client.StreamQuery(ctx, c.Conn, call.Next, call.HandleResponse)
	})
}

// Dial returns a function that connects to the owner of a slot, according to this replica's copy of the log. While the
// slot has no owner, successive calls try the candidates in order of preference.
func (rt *ReplicaTier) Dial(h protocol.SlotHello) link.Dial {
	return func(ctx context.Context) (s link.Stream, err error) {
		if owner := rt.OwnerOf(h.Slot); owner != 0 {
			return rt.dialReplica(ctx, h, owner)
		}
		replica, rotation, candidates := rt.replica, &rt.rotation, rt.candidates()
		if len(candidates) == 0 {
			return nil, errs.ErrNoQuorum
		}
		first := rotation.next(replica.Clock.Now(), rt.lastGrant(), candidates[0], replica.ElectionTimeout)
		err = errs.ErrNoQuorum
		// Skip an unreachable candidate at once.
		for i := 0; i < len(candidates) && err != nil && ctx.Err() == nil; i++ {
			if s, err = rt.dialReplica(ctx, h, candidates[(first+i)%len(candidates)]); err != nil {
				rotation.skip(first+i, replica.Clock.Now())
			}
		}
		return s, err
	}
}

// dialReplica opens a link to a slot at the given replica, which may be this one.
func (rt *ReplicaTier) dialReplica(ctx context.Context, h protocol.SlotHello, to uint64) (link.Stream, error) {
	if replica := rt.replica; to == replica.ReplicaID() {
		clientEnd, serverEnd := link.Pipe()
		if !replica.Go(func() { rt.serve(to, h, serverEnd, func() {}) }) {
			return nil, replica.Err()
		}
		return clientEnd, nil
	}
	s, err := rt.connect(ctx, h, to)
	if err != nil {
		return nil, err
	}
	return s, mux.SendWithin(s, h.Frame(), protocol.OpenDelay)
}

// connect opens a stream to a replica for a slot. It stops waiting for an unresponsive replica as soon as another
// replica owns the slot, or the slot has no owner and the replica is reported unreachable.
func (rt *ReplicaTier) connect(ctx context.Context, h protocol.SlotHello, to uint64) (link.Stream, error) {
	// Only the hello of a remote client (a process without a replica) has a certificate name or a host address.
	slot, forRemoteClient, conn := h.Slot, h.Name != "" || h.Host != "", rt.muxPool.get(to)
	if proc.IsClosed(conn.done) && conn.err == nil {
		return rt.muxPool.openStream(ctx, conn, forRemoteClient)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(rt.replica.Ctx, cancel)()
	unreachable := func(r locktype.ReplicaHealth) bool { return r.ID == to && !r.Reachable }
	rt.cancelWhen(ctx, cancel, func() bool {
		owner := rt.OwnerOf(slot)
		return owner != to && (owner != 0 || slices.ContainsFunc(rt.monitor.Voters(), unreachable))
	})
	return rt.muxPool.openStream(ctx, conn, forRemoteClient)
}

// cancelWhen polls condition in the background until ctx is done, and calls cancel once it holds.
func (rt *ReplicaTier) cancelWhen(ctx context.Context, cancel func(), condition func() bool) {
	replica := rt.replica
	replica.Go(func() {
		for replica.Sleep(replica.ElectionTimeout/20+replica.Scheduling.Slack(4 /* wakeups */), ctx.Done()) && ctx.Err() == nil {
			if condition() {
				cancel()
				return
			}
		}
	})
}

// OwnerOf returns the replica that owns a slot according to this replica's copy of the log, or 0.
func (rt *ReplicaTier) OwnerOf(slot int) (owner uint64) {
	name := shard.SlotName(slot)
	rt.replica.GroupOf(name).Machine.View(func(state lockfsm.View) {
		if l := state.Queue(name); l != nil {
			for c := range l.Holders() {
				owner = c.Session.Replica
			}
		}
	})
	return owner
}

// OwnersChanged implements server.Slots.
func (rt *ReplicaTier) OwnersChanged(owners []uint64) {
	rt.likelyOwnersCache.Store(nil)
	for slot, owner := range owners {
		if c := rt.slotClients[slot].Load(); c != nil {
			c.OwnerChanged(owner)
		}
	}
}

// Accept serves a connection that another replica has opened. The first frame says whether it is a link to a slot, a
// multiplexed connection or a handover offer.
func (rt *ReplicaTier) Accept(from uint64, s raft.Stream) {
	replica := rt.replica
	defer s.Close()
	if !replica.TrackGoroutine() {
		return
	}
	defer replica.Goroutines.Done()
	defer context.AfterFunc(replica.Ctx, s.Close)()
	frame, err := s.Receive()
	if err != nil || len(frame) < 2 {
		return
	}
	switch frame[0] {
	case protocol.FrameSlot:
		rt.acceptLink(from, frame, s)
	case protocol.FrameMux:
		rt.acceptMux(from, s)
	case protocol.FrameHandover, protocol.FrameConsolidate:
		if frame[1] < shard.Slots {
			lockDelay, _ := binary.Uvarint(frame[2:])
			_, err := rt.ensureOwned(int(frame[1]), func(o *ownedSlot) error { return o.acceptHandover(s, time.Duration(lockDelay)) })
			if errors.Is(err, errs.ErrClosed) && s.Send(declineFrame) == nil {
				_, _ = s.Receive() // keep the stream open until the offering replica has read the reply
			}
		}
	}
}

// acceptLink serves a link to a slot that another replica has opened with the given frame.
func (rt *ReplicaTier) acceptLink(from uint64, hello []byte, s link.Stream) {
	if !protocol.IsSlotHello(hello) {
		return
	}
	if h, err := protocol.ReadSlotHello(hello); err == nil {
		rt.serve(from, h, s, func() {})
	}
}

// Serve implements server.Slots.
func (rt *ReplicaTier) Serve(h protocol.SlotHello, s link.Stream, done func()) {
	rt.serve(rt.replica.ReplicaID(), h, s, done)
}

// serve serves a client of a slot, if this replica owns the slot or can acquire it. It calls done once the link has
// ended, which for a multiplexed stream may be after serve has returned.
func (rt *ReplicaTier) serve(from uint64, h protocol.SlotHello, s link.Stream, done func()) {
	c := &link.Caller{Name: h.Name, Host: h.Host, Instance: h.Instance, MaxClients: math.MaxInt}
	if c.Replica = c.Name == "" && c.Host == ""; c.Replica { // a remote client would have a certificate name or a host address
		c.Host = fmt.Sprint("replica ", from)
	}
	if !rt.replica.TrackGoroutine() {
		s.Close()
		done()
		return
	}
	slot := h.Slot
	ended := func(err error) {
		defer rt.replica.Goroutines.Done()
		s.Close()
		rt.replica.Log.Debug("link to a slot ended", "slot", slot, "replica", from, "err", err)
		done()
	}
	if o, err := rt.ensureOwned(slot, (*ownedSlot).acquireVacant); err != nil {
		ended(err)
	} else {
		o.server.Serve(c, h.Open, s, ended)
	}
}

// ensureOwned returns the slot once this replica owns it, or an error if it cannot. If the replica neither owns the
// slot nor is already acquiring it, ensureOwned starts an attempt that calls acquire.
func (rt *ReplicaTier) ensureOwned(slot int, acquire func(*ownedSlot) error) (*ownedSlot, error) {
	rt.mu.Lock()
	o := rt.owned[slot]
	if o == nil && rt.shutdownCtx.Err() == nil {
		o = &ownedSlot{tier: rt, slot: slot, acquireDone: make(chan struct{}), pauseSem: make(chan struct{}, 1)}
		rt.owned[slot] = o
		if !rt.replica.Go(func() { o.run(acquire) }) {
			o.acquireErr = errs.ErrClosed
			close(o.acquireDone)
		}
	}
	rt.mu.Unlock()
	if o == nil {
		return nil, errs.ErrClosed
	}
	<-o.acquireDone
	return o, o.acquireErr
}

// activeSessions returns the sessions that hold or wait for a fast lock.
func (rt *ReplicaTier) activeSessions(ctx context.Context) []locktype.SessionInfo {
	var wg sync.WaitGroup
	var active [shard.Slots][]locktype.SessionInfo
	for slot := range shard.Slots {
		if rt.OwnerOf(slot) == 0 {
			continue
		}
		wg.Go(func() {
			infos, err := queryOwner[[]locktype.SessionInfo](ctx, rt.Tier, slot, protocol.Query{Kind: protocol.QuerySessions, Prefix: shard.FastPrefix})
			if err != nil {
				rt.replica.Log.Debug("failed to list the sessions of a slot", "slot", slot, "err", err)
			}
			active[slot] = slices.DeleteFunc(infos, func(s locktype.SessionInfo) bool { return s.Holds+s.Waits == 0 })
		})
	}
	wg.Wait()
	return slices.Concat(active[:]...)
}

var errNotOwner = errors.New("quorumlock: this replica does not own the slot")
