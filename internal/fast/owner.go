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

// An Owner is the fast tier of a replica. Beside using slots, it finds their owners for others, and owns some.
type Owner struct {
	*Tier
	local   *local.Replica // of the strict tier
	monitor *members.Monitor
	self    sessions.ID                // this incarnation; set by Identify
	tries   [shard.Slots]atomic.Uint32 // how often replicas were asked to own a slot without an owner
	owns    atomic.Int32               // how many slots this replica owns
	moving  atomic.Bool                // one of them is handed to a replica that has returned
	binds   atomic.Bool                // the cluster has bindLevel
	legacy  legacyLocks
	trunks  trunks
	likely  atomic.Pointer[likelyOwners]

	mu    sync.Mutex // taken before Env.Mu
	owned [shard.Slots]*ownedSlot
}

// NewOwner returns the tier of a replica.
func NewOwner(ls *local.Replica, mon *members.Monitor) *Owner {
	t := &Owner{local: ls, monitor: mon, legacy: legacyLocks{local: ls}, trunks: trunks{local: ls}}
	t.Tier = NewTier(ls.Manager, ls, t.Dial)
	t.binding = func() (sessions.ID, bool) { return t.self, t.binds.Load() }
	return t
}

// Identify says which incarnation this is. It is called before a slot is used.
func (t *Owner) Identify(self sessions.ID) { t.self = self }

// HandOverAll tries to hand each slot that this replica owns to another one.
func (t *Owner) HandOverAll(ctx context.Context, to uint64) {
	for slot := range shard.Slots {
		if o := t.owning(slot); o != nil {
			_ = o.handOver(ctx, to)
		}
	}
}

// owning returns a slot that this replica owns, or nil.
func (t *Owner) owning(slot int) *ownedSlot {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.owned[slot]; o != nil && proc.IsClosed(o.settled) && o.err == nil {
		return o
	}
	return nil
}

// AddStats adds the counters of the tier.
func (t *Owner) AddStats(s *locktype.Stats) {
	t.Tier.AddStats(s)
	s.SlotsOwned = int(t.owns.Load())
}

// Describe implements protocol.Reader.
func (t *Owner) Describe(ctx context.Context, name string) (locktype.LockInfo, error) {
	if protocol.IsStale(ctx) && shard.IsFast(name) && check.ContextAndName(ctx, name) == nil {
		return locktype.LockInfo{}, fmt.Errorf("%q: a replica keeps no copy of the fast tier: %w", name, t.local.Manager.LastOutage())
	}
	return t.Tier.Describe(ctx, name)
}

// Sessions implements protocol.Reader.
func (t *Owner) Sessions(ctx context.Context) ([]locktype.SessionInfo, error) {
	strict, err := t.local.Sessions(ctx)
	if err != nil || protocol.IsStale(ctx) {
		return strict, err
	}
	all := append(t.sessions(ctx), strict...)
	slices.SortStableFunc(all, func(a, b locktype.SessionInfo) int { return a.ID.Compare(b.ID) })
	return slices.CompactFunc(all, func(a, b locktype.SessionInfo) bool { return a.ID == b.ID }), nil
}

// Forward implements lockservice.Forwarder. Even a call that needs no link opens one, which keeps the slot from being released as idle.
func (t *Owner) Forward(ctx context.Context, slot int, call *lockservice.SlotCall) error {
	return t.ask(ctx, slot, func(c *client.SlotClient) error {
		if o := t.owning(slot); o != nil {
			if call.AskDirectly(ctx, o.service) {
				return nil
			}
			if ctx.Err() != nil {
				return c.Manager.NoAnswer(ctx.Err())
			}
		}
		return client.Stream(ctx, c.Conn, func() *protocol.Query { return call.Next(c.Linked()) }, call.Answer)
	})
}

// Dial returns the way to the owner of a slot: to whom this replica's copy of the log shows as that, or else to one replica after the
// other, in the order of the slot.
func (t *Owner) Dial(h protocol.SlotHello) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		ls, tries := t.local, &t.tries[h.Slot]
		to := t.OwnerOf(h.Slot)
		if to == 0 {
			order := t.order(h.Slot)
			if len(order) == 0 {
				return nil, errs.ErrNoQuorum
			}
			to = order[int(tries.Add(1)-1)/3%len(order)] // the first may have to wait for the end of a lock delay
		} else {
			tries.Store(0)
		}
		if to == ls.ReplicaID() {
			mine, theirs := link.Pipe()
			if !ls.Go(func() { t.serve(ls.ReplicaID(), h, theirs) }) {
				return nil, ls.Err()
			}
			return mine, nil
		}
		s, err := t.connect(ctx, h, to)
		if err != nil {
			tries.Add(2) // the next one is asked at once: there is nothing to wait for here
			return nil, err
		}
		return s, s.Send(protocol.JSONFrame(protocol.FrameSlot, h))
	}
}

// connect connects to a replica for a slot. One that does not answer is given up as soon as it is known not to be the one to ask:
// another replica owns the slot, or none does and this one is lost.
func (t *Owner) connect(ctx context.Context, h protocol.SlotHello, to uint64) (link.Stream, error) {
	ls, slot, guest, trunk := t.local, h.Slot, h.Name+h.Host != "", t.trunks.get(to)
	if proc.IsClosed(trunk.done) && trunk.err == nil {
		return t.trunks.open(ctx, trunk, to, guest)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lost := func(r locktype.ReplicaHealth) bool { return r.ID == to && !r.Reachable }
	ls.Go(func() {
		defer cancel()
		for ls.Sleep(ls.ElectionTimeout/8, ctx.Done()) && ctx.Err() == nil {
			if owner := t.OwnerOf(slot); owner != to && (owner != 0 || slices.ContainsFunc(t.monitor.Voters(), lost)) {
				return
			}
		}
	})
	return t.trunks.open(ctx, trunk, to, guest)
}

// OwnerOf returns the replica that owns a slot as far as this one knows, or 0.
func (t *Owner) OwnerOf(slot int) (owner uint64) {
	name := shard.SlotName(slot)
	t.local.GroupOf(name).Machine.View(func(state lockfsm.View) {
		if l := state.Queue(name); l != nil {
			for c := range l.Holders() {
				owner = c.Session.Replica
			}
		}
	})
	return owner
}

// order returns in which order replicas are asked to own a slot. Slow ones come last.
func (t *Owner) order(slot int) []uint64 {
	departed := t.local.Host().LeftGracefully()
	var ids []uint64
	for id := range t.local.Engine(0).Members() {
		if !departed[id] {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b uint64) int { return CompareOwners(slot, a, b) })
	t.monitor.Delays.SortAvoidedLast(ids)
	return ids
}

// CompareOwners compares two replicas in the order of a slot, which is the same wherever one looks, whoever else is there.
func CompareOwners(slot int, a, b uint64) int {
	weight := func(id uint64) uint32 { return lockfsm.Hash(fmt.Sprint(slot, "/", id)) }
	return cmp.Or(cmp.Compare(weight(a), weight(b)), cmp.Compare(a, b))
}

// Accept serves a stream that another replica has made.
func (t *Owner) Accept(from uint64, s raft.Stream) {
	ls := t.local
	defer s.Close()
	if !ls.TrackGoroutine() {
		return
	}
	defer ls.Goroutines.Done()
	defer context.AfterFunc(ls.Ctx, s.Close)()
	frame, err := s.Receive()
	if err != nil || len(frame) < 2 {
		return
	}
	switch frame[0] {
	case protocol.FrameSlot:
		if h, err := protocol.ReadSlotHello(frame); err == nil {
			t.serve(from, h, s)
		}
	case protocol.FrameMux:
		t.acceptTrunk(from, s)
	case protocol.FrameOffer:
		if frame[1] < shard.Slots {
			delay, _ := binary.Uvarint(frame[2:])
			_, err := t.own(int(frame[1]), func(o *ownedSlot) error { return o.inherit(s, time.Duration(delay)) })
			if errors.Is(err, errs.ErrClosed) && s.Send(declined) == nil {
				_, _ = s.Receive() // until the owner has read it
			}
		}
	}
}

// Serve implements server.Slots.
func (t *Owner) Serve(h protocol.SlotHello, s link.Stream) { t.serve(t.local.ReplicaID(), h, s) }

// serve serves a client of a slot, if this replica owns it or can.
func (t *Owner) serve(from uint64, h protocol.SlotHello, s link.Stream) {
	defer s.Close()
	c := &link.Caller{Name: h.Name, Host: h.Host, MaxClients: math.MaxInt}
	if c.Replica = c.Name+c.Host == ""; c.Replica {
		c.Host = fmt.Sprint("replica ", from)
	}
	o, err := t.own(h.Slot, (*ownedSlot).take)
	if err == nil {
		err = o.server.Serve(context.Background(), c, s)
	}
	t.local.Log.Debug("link to a slot ended", "slot", h.Slot, "replica", from, "err", err)
}

// own makes this replica the owner of a slot, unless another one is. take is how, if it is not the owner yet.
func (t *Owner) own(slot int, take func(*ownedSlot) error) (*ownedSlot, error) {
	t.mu.Lock()
	o := t.owned[slot]
	if o == nil && t.staying.Err() == nil {
		o = &ownedSlot{t: t, slot: slot, settled: make(chan struct{}), stopping: make(chan struct{}, 1)}
		t.owned[slot] = o
		if !t.local.Go(func() { o.run(take) }) {
			o.err = errs.ErrClosed
			close(o.settled)
		}
	}
	t.mu.Unlock()
	if o == nil {
		return nil, errs.ErrClosed
	}
	<-o.settled
	return o, o.err
}

// sessions returns the sessions that hold or wait for something in the fast tier.
func (t *Owner) sessions(ctx context.Context) (busy []locktype.SessionInfo) {
	var asked sync.WaitGroup
	var mu sync.Mutex
	for slot := range shard.Slots {
		if t.OwnerOf(slot) == 0 {
			continue
		}
		asked.Go(func() {
			own, err := askOwner[[]locktype.SessionInfo](ctx, t.Tier, slot, protocol.Query{Kind: protocol.QuerySessions, Prefix: shard.FastPrefix})
			if err != nil {
				t.local.Log.Debug("sessions of a slot not shown", "slot", slot, "err", err)
			}
			mu.Lock()
			defer mu.Unlock()
			for _, s := range own {
				if s.Holds+s.Waits > 0 {
					busy = append(busy, s)
				}
			}
		})
	}
	asked.Wait()
	return busy
}

var errNotOwner = errors.New("quorumlock: this replica does not own the slot")
