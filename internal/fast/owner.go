package fast

import (
	"cmp"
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
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Owner is a replica's part of the fast tier, which grants locks from memory. Fast lock names are hashed into slots.
// Each slot is served by the replica that holds the slot's lock in the strict (Raft-replicated) tier. That replica is
// the slot's owner.
//
// Every replica has an Owner, even while it owns no slot. The embedded Tier is the client side, with which the replica
// takes fast locks. The Owner adds the server side: it acquires and serves slots, and routes links (client connections)
// to the replica that owns a slot.
type Owner struct {
	*Tier
	local           *local.Replica // state of the strict tier
	monitor         *members.Monitor
	self            sessions.ID                // this incarnation (run) of the replica; see SetIncarnation
	dialAttempts    [shard.Slots]atomic.Uint32 // by slot; rotates Dial through the candidates while there is no owner
	numOwned        atomic.Int32               // number of slots that this replica owns
	rebalancing     atomic.Bool                // a rebalancing handover is in progress
	canBind         atomic.Bool                // the cluster can tie slot clients to this incarnation, so that they expire when it restarts
	preUpgradeLocks legacyLocks                // strict locks on fast names, taken before the cluster had a fast tier
	muxPool         muxPool
	likelyCache     atomic.Pointer[likelyOwners]

	mu    sync.Mutex // guards owned; acquired before local.Mu
	owned [shard.Slots]*ownedSlot
}

// NewOwner returns the fast tier of a replica.
func NewOwner(replica *local.Replica, mon *members.Monitor) *Owner {
	ow := &Owner{local: replica, monitor: mon, preUpgradeLocks: legacyLocks{local: replica}, muxPool: muxPool{local: replica}}
	ow.Tier = NewTier(replica.Manager, replica, ow.Dial)
	ow.hostID = func() (sessions.ID, bool) { return ow.self, ow.canBind.Load() }
	return ow
}

// SetIncarnation sets the replica's incarnation. It must be called before any slot is used.
func (ow *Owner) SetIncarnation(self sessions.ID) { ow.self = self }

// HandOverAll tries to hand every slot that this replica owns over to the given replica.
func (ow *Owner) HandOverAll(ctx context.Context, to uint64) {
	for slot := range shard.Slots {
		if o := ow.lookupOwned(slot); o != nil {
			_ = o.handOver(ctx, to)
		}
	}
}

// lookupOwned returns the slot if this replica owns it, and nil otherwise.
func (ow *Owner) lookupOwned(slot int) *ownedSlot {
	ow.mu.Lock()
	defer ow.mu.Unlock()
	if o := ow.owned[slot]; o != nil && proc.IsClosed(o.acquireDone) && o.acquireErr == nil {
		return o
	}
	return nil
}

// AddStats adds the fast tier's counters to s.
func (ow *Owner) AddStats(s *locktype.Stats) {
	ow.Tier.AddStats(s)
	s.SlotsOwned = int(ow.numOwned.Load())
}

// Describe returns the state of a lock. A stale read, which ctx requests, uses this replica's own copy and needs no
// quorum. Replicas keep no copy of fast locks, so a stale read of one fails with ErrNoQuorum.
func (ow *Owner) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	if protocol.StaleAllowed(ctx) && shard.IsFast(name) && check.ContextAndName(ctx, name) == nil {
		return locktype.LockInfo{}, fmt.Errorf("%q: a replica keeps no copy of the fast tier: %w", name, ow.local.Manager.OutageError())
	}
	return ow.Tier.Describe(ctx, name)
}

// Sessions lists the sessions of the strict tier and, unless the read is stale, those that are active in a slot.
func (ow *Owner) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	strict, err := ow.local.Sessions(ctx)
	if err != nil || protocol.StaleAllowed(ctx) {
		return strict, err
	}
	all := append(ow.activeSessions(ctx), strict...)
	slices.SortStableFunc(all, func(a, b locktype.SessionInfo) int { return a.ID.Compare(b.ID) })
	return slices.CompactFunc(all, func(a, b locktype.SessionInfo) bool { return a.ID == b.ID }), nil
}

// Forward passes a call of the lock service, which serves clients in other languages, to the owner of a slot. It opens
// the slot's client even if this replica is the owner, because the client's link keeps the slot from being released as
// idle.
func (ow *Owner) Forward(ctx context.Context, slot int, call *lockservice.SlotCall) error {
	return ow.withClient(ctx, slot, func(c *client.SlotClient) error {
		if o := ow.lookupOwned(slot); o != nil {
			if call.CallLocal(ctx, o.service) {
				return nil
			}
			if ctx.Err() != nil {
				return c.Manager.NoResponseError(ctx.Err())
			}
		}
		// call.Next builds the query for each attempt, given whether the client is connected.
		return client.StreamQuery(ctx, c.Conn, func() *protocol.Query { return call.Next(c.Linked()) }, call.HandleResponse)
	})
}

// Dial returns a function that connects to the owner of a slot, according to this replica's copy of the log. While the
// slot has no owner, successive calls try the candidates in order of preference.
func (ow *Owner) Dial(h protocol.SlotHello) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		replica, attempts := ow.local, &ow.dialAttempts[h.Slot]
		to := ow.OwnerOf(h.Slot)
		if to == 0 {
			candidates := ow.candidates(h.Slot)
			if len(candidates) == 0 {
				return nil, errs.ErrNoQuorum
			}
			// Give each candidate three attempts. It may be waiting out the lock delay, the time for which the slot's
			// lock stays unavailable after its owner was lost.
			to = candidates[int(attempts.Add(1)-1)/3%len(candidates)]
		} else {
			attempts.Store(0)
		}
		if to == replica.ReplicaID() {
			clientEnd, serverEnd := link.Pipe()
			if !replica.Go(func() { ow.serve(replica.ReplicaID(), h, serverEnd) }) {
				return nil, replica.Err()
			}
			return clientEnd, nil
		}
		s, err := ow.connect(ctx, h, to)
		if err != nil {
			attempts.Add(2) // unreachable, so skip to the next candidate
			return nil, err
		}
		return s, s.Send(protocol.JSONFrame(protocol.FrameSlot, h))
	}
}

// connect opens a stream to a replica for a slot. It stops waiting for an unresponsive replica as soon as another
// replica owns the slot, or the slot has no owner and the replica is reported unreachable.
func (ow *Owner) connect(ctx context.Context, h protocol.SlotHello, to uint64) (link.Stream, error) {
	// Only the hello of a remote client (a process without a replica) has a name or a host.
	replica, slot, forRemoteClient, conn := ow.local, h.Slot, h.Name+h.Host != "", ow.muxPool.get(to)
	if proc.IsClosed(conn.done) && conn.err == nil {
		return ow.muxPool.openStream(ctx, conn, to, forRemoteClient)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unreachable := func(r locktype.ReplicaHealth) bool { return r.ID == to && !r.Reachable }
	replica.Go(func() {
		defer cancel()
		for replica.Sleep(replica.ElectionTimeout/8, ctx.Done()) && ctx.Err() == nil {
			if owner := ow.OwnerOf(slot); owner != to && (owner != 0 || slices.ContainsFunc(ow.monitor.Voters(), unreachable)) {
				return
			}
		}
	})
	return ow.muxPool.openStream(ctx, conn, to, forRemoteClient)
}

// OwnerOf returns the replica that owns a slot according to this replica's copy of the log, or 0.
func (ow *Owner) OwnerOf(slot int) (owner uint64) {
	name := shard.SlotName(slot)
	ow.local.GroupOf(name).Machine.View(func(state lockfsm.View) {
		if l := state.Queue(name); l != nil {
			for c := range l.Holders() {
				owner = c.Session.Replica
			}
		}
	})
	return owner
}

// candidates returns the replicas that could own a slot, most preferred first. Slow replicas come last.
func (ow *Owner) candidates(slot int) []uint64 {
	left := ow.local.Host().LeftGracefully()
	var ids []uint64
	for id := range ow.local.Engine(0 /* first Raft group */).Members() {
		if !left[id] {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b uint64) int { return CompareOwners(slot, a, b) })
	ow.monitor.Delays.SortAvoidedLast(ids)
	return ids
}

// CompareOwners orders two replicas by their preference as the owner of a slot. This is rendezvous hashing: the order
// is the same on every replica and does not depend on the other members.
func CompareOwners(slot int, a, b uint64) int {
	weight := func(id uint64) uint32 { return lockfsm.Hash(fmt.Sprint(slot, "/", id)) }
	return cmp.Or(cmp.Compare(weight(a), weight(b)), cmp.Compare(a, b))
}

// Accept serves a stream that another replica has opened. The first frame says whether it is a link to a slot, a
// multiplexed connection or a handover offer.
func (ow *Owner) Accept(from uint64, s raft.Stream) {
	replica := ow.local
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
		if h, err := protocol.ReadSlotHello(frame); err == nil {
			ow.serve(from, h, s)
		}
	case protocol.FrameMux:
		ow.acceptMux(from, s)
	case protocol.FrameOffer:
		if frame[1] < shard.Slots {
			lockDelay, _ := binary.Uvarint(frame[2:])
			_, err := ow.ensureOwned(int(frame[1]), func(o *ownedSlot) error { return o.acceptHandover(s, time.Duration(lockDelay)) })
			if errors.Is(err, errs.ErrClosed) && s.Send(declineFrame) == nil {
				_, _ = s.Receive() // keep the stream open until the owner has read the reply
			}
		}
	}
}

// Serve serves a link to a slot from a client that is connected to this replica.
func (ow *Owner) Serve(h protocol.SlotHello, s link.Stream) { ow.serve(ow.local.ReplicaID(), h, s) }

// serve serves a client of a slot, if this replica owns the slot or can acquire it.
func (ow *Owner) serve(from uint64, h protocol.SlotHello, s link.Stream) {
	defer s.Close()
	c := &link.Caller{Name: h.Name, Host: h.Host, MaxClients: math.MaxInt}
	if c.Replica = c.Name+c.Host == ""; c.Replica { // only the hello of a remote client has a name or a host
		c.Host = fmt.Sprint("replica ", from)
	}
	o, err := ow.ensureOwned(h.Slot, (*ownedSlot).acquireVacant)
	if err == nil {
		err = o.server.Serve(context.Background(), c, s)
	}
	ow.local.Log.Debug("link to a slot ended", "slot", h.Slot, "replica", from, "err", err)
}

// ensureOwned returns the slot once this replica owns it, or an error if it cannot. If the replica neither owns the
// slot nor is already acquiring it, ensureOwned starts an attempt that calls acquire.
func (ow *Owner) ensureOwned(slot int, acquire func(*ownedSlot) error) (*ownedSlot, error) {
	ow.mu.Lock()
	o := ow.owned[slot]
	if o == nil && ow.shutdownCtx.Err() == nil {
		o = &ownedSlot{owner: ow, slot: slot, acquireDone: make(chan struct{}), pauseSem: make(chan struct{}, 1)}
		ow.owned[slot] = o
		if !ow.local.Go(func() { o.run(acquire) }) {
			o.acquireErr = errs.ErrClosed
			close(o.acquireDone)
		}
	}
	ow.mu.Unlock()
	if o == nil {
		return nil, errs.ErrClosed
	}
	<-o.acquireDone
	return o, o.acquireErr
}

// activeSessions returns the sessions that hold or wait for a fast lock.
func (ow *Owner) activeSessions(ctx context.Context) (active []locktype.SessionInfo) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	for slot := range shard.Slots {
		if ow.OwnerOf(slot) == 0 {
			continue
		}
		wg.Go(func() {
			infos, err := queryOwner[[]locktype.SessionInfo](ctx, ow.Tier, slot, protocol.Query{Kind: protocol.QuerySessions, Prefix: shard.FastPrefix})
			if err != nil {
				ow.local.Log.Debug("failed to list the sessions of a slot", "slot", slot, "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			for _, s := range infos {
				if s.Holds+s.Waits > 0 {
					active = append(active, s)
				}
			}
		})
	}
	wg.Wait()
	return active
}

var errNotOwner = errors.New("quorumlock: this replica does not own the slot")
