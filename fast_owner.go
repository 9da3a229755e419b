package quorumlock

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

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/sessions"
)

// A slotOwner is the fast tier of a replica. Beside using slots, it finds their owners for others, and owns some.
type slotOwner struct {
	*fastTier
	n       *localState // of the strict tier
	monitor *monitor
	self    sessions.ID              // this incarnation; set by identify
	tries   [fastSlots]atomic.Uint32 // how often replicas were asked to own a slot without an owner
	owns    atomic.Int32             // how many slots this replica owns
	moving  atomic.Bool              // one of them is handed to a replica that has returned
	binds   atomic.Bool              // the cluster has bindLevel
	legacy  legacyLocks

	mu      sync.Mutex // taken before n.mu
	owned   [fastSlots]*ownedSlot
	leaving bool // this replica shuts down
}

// newSlotOwner returns the tier of a replica.
func newSlotOwner(ls *localState, mon *monitor) *slotOwner {
	t := &slotOwner{n: ls, monitor: mon, legacy: legacyLocks{n: ls}}
	t.fastTier = newTier(ls.holder, ls, t.dial)
	t.binding = func() (sessions.ID, bool) { return t.self, t.binds.Load() }
	return t
}

// identify says which incarnation this is. It is called before a slot is used.
func (t *slotOwner) identify(self sessions.ID) { t.self = self }

// leave gives back what this replica holds in the tier, and hands its slots over. It takes an election timeout at most.
func (t *slotOwner) leave(ctx context.Context) {
	ctx, cancel := t.n.clk.WithTimeout(ctx, t.n.ElectionTimeout)
	defer cancel()
	t.mu.Lock()
	t.leaving = true
	t.mu.Unlock()
	t.fastTier.leave(ctx)
	var all sync.WaitGroup
	for _, o := range t.settled() {
		all.Go(func() { o.leave(ctx) })
	}
	all.Wait()
}

// handOverAll tries to hand each slot that this replica owns to another one.
func (t *slotOwner) handOverAll(ctx context.Context, to uint64) {
	for _, o := range t.settled() {
		_ = o.handOver(ctx, to)
	}
}

// settled returns the slots that this replica owns.
func (t *slotOwner) settled() (owned []*ownedSlot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.owned {
		if o != nil && isClosed(o.settled) && o.err == nil {
			owned = append(owned, o)
		}
	}
	return owned
}

// addStats adds the counters of the tier.
func (t *slotOwner) addStats(s *Stats) {
	t.fastTier.addStats(s)
	s.SlotsOwned = int(t.owns.Load())
}

// Describe implements protocol.Reader.
func (t *slotOwner) Describe(ctx context.Context, name string) (LockInfo, error) {
	if stale(ctx) && isFast(name) && checkCall(ctx, name) == nil {
		return LockInfo{}, fmt.Errorf("%q: a replica keeps no copy of the fast tier: %w", name, t.n.holder.lastOutage())
	}
	return t.fastTier.Describe(ctx, name)
}

// Sessions implements protocol.Reader.
func (t *slotOwner) Sessions(ctx context.Context) ([]SessionInfo, error) {
	strict, err := t.n.Sessions(ctx)
	if err != nil || stale(ctx) {
		return strict, err
	}
	all := append(t.sessions(ctx), strict...)
	slices.SortStableFunc(all, func(a, b SessionInfo) int { return a.ID.Compare(b.ID) })
	return slices.CompactFunc(all, func(a, b SessionInfo) bool { return a.ID == b.ID }), nil
}

// forward implements server.Slots.
func (t *slotOwner) forward(ctx context.Context, slot int, next func(linked bool) *question, each func(hostedAnswer) bool) error {
	return t.ask(ctx, slot, func(c *uplink) error {
		return eachAnswer(ctx, c, func() *question { return next(c.linked()) }, each)
	})
}

// dial returns the way to the owner of a slot: to whom this replica's copy of the log shows as that, or else to one replica after the
// other, in the order of the slot.
func (t *slotOwner) dial(h slotHello) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		n, tries := t.n, &t.tries[h.Slot]
		to := t.ownerOf(h.Slot)
		if to == 0 {
			order := t.order(h.Slot)
			if len(order) == 0 {
				return nil, ErrNoQuorum
			}
			to = order[int(tries.Add(1)-1)/3%len(order)] // the first may have to wait for the end of a lock delay
		} else {
			tries.Store(0)
		}
		if to == n.ReplicaID {
			mine, theirs := link.Pipe()
			if !n.begin(func() { t.serve(n.ReplicaID, h, theirs) }) {
				return nil, n.err()
			}
			return mine, nil
		}
		s, err := t.connect(ctx, h.Slot, to)
		if err != nil {
			tries.Add(2) // the next one is asked at once: there is nothing to wait for here
			return nil, err
		}
		return s, s.Send(jsonFrame(frameSlot, h))
	}
}

// connect connects to a replica for a slot. One that does not answer is given up as soon as it is known not to be the one to ask:
// another replica owns the slot, or none does and this one is lost.
func (t *slotOwner) connect(ctx context.Context, slot int, to uint64) (link.Stream, error) {
	n := t.n
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lost := func(r ReplicaHealth) bool { return r.ID == to && !r.Reachable }
	n.begin(func() {
		defer cancel()
		for n.later(n.ElectionTimeout/8, ctx.Done()) && ctx.Err() == nil {
			if owner := t.ownerOf(slot); owner != to && (owner != 0 || slices.ContainsFunc(t.monitor.voters(), lost)) {
				return
			}
		}
	})
	return n.host.Connect(ctx, to)
}

// ownerOf returns the replica that owns a slot as far as this one knows, or 0.
func (t *slotOwner) ownerOf(slot int) (owner uint64) {
	name := slotName(slot)
	t.n.groupOf(name).fsm.view(func(state lockfsm.View) {
		if l := state.Queue(name); l != nil {
			for c := range l.Holders() {
				owner = c.Session.Replica
			}
		}
	})
	return owner
}

// order returns in which order replicas are asked to own a slot.
func (t *slotOwner) order(slot int) []uint64 {
	departed := t.n.host.Departed()
	var ids []uint64
	for id := range t.n.groups[0].engine.Members() {
		if !departed[id] {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b uint64) int { return compareOwners(slot, a, b) })
	return ids
}

// compareOwners compares two replicas in the order of a slot, which is the same wherever one looks, whoever else is there.
func compareOwners(slot int, a, b uint64) int {
	weight := func(id uint64) uint32 { return lockfsm.Hash(fmt.Sprint(slot, "/", id)) }
	return cmp.Or(cmp.Compare(weight(a), weight(b)), cmp.Compare(a, b))
}

// connected serves a stream that another replica has made.
func (t *slotOwner) connected(from uint64, s raft.Stream) {
	n := t.n
	defer s.Close()
	if !n.enter() {
		return
	}
	defer n.loops.Done()
	defer context.AfterFunc(n.ctx, s.Close)()
	frame, err := s.Receive()
	if err != nil || len(frame) < 2 {
		return
	}
	switch frame[0] {
	case frameSlot:
		if h, err := readSlotHello(frame); err == nil {
			t.serve(from, h, s)
		}
	case frameOffer:
		if frame[1] < fastSlots {
			delay, _ := binary.Uvarint(frame[2:])
			_, _ = t.own(int(frame[1]), func(o *ownedSlot) error { return o.inherit(s, time.Duration(delay)) })
		}
	}
}

// serve serves a client of a slot, if this replica owns it or can.
func (t *slotOwner) serve(from uint64, h slotHello, s link.Stream) {
	defer s.Close()
	c := &link.Caller{Name: h.Name, Host: h.Host, MaxClients: math.MaxInt}
	if c.Replica = c.Name+c.Host == ""; c.Replica {
		c.Host = fmt.Sprint("replica ", from)
	}
	o, err := t.own(h.Slot, (*ownedSlot).take)
	if err == nil {
		err = o.server.serve(context.Background(), c, s)
	}
	t.n.log.Debug("link to a slot ended", "slot", h.Slot, "replica", from, "err", err)
}

// own makes this replica the owner of a slot, unless another one is. take is how, if it is not the owner yet.
func (t *slotOwner) own(slot int, take func(*ownedSlot) error) (*ownedSlot, error) {
	t.mu.Lock()
	o := t.owned[slot]
	if o == nil && !t.leaving {
		o = &ownedSlot{t: t, slot: slot, settled: make(chan struct{}), stopping: make(chan struct{}, 1)}
		t.owned[slot] = o
		if !t.n.begin(func() { o.run(take) }) {
			o.err = ErrClosed
			close(o.settled)
		}
	}
	t.mu.Unlock()
	if o == nil {
		return nil, ErrClosed
	}
	<-o.settled
	return o, o.err
}

// sessions returns the sessions that hold or wait for something in the fast tier.
func (t *slotOwner) sessions(ctx context.Context) (busy []SessionInfo) {
	var asked sync.WaitGroup
	var mu sync.Mutex
	for slot := range fastSlots {
		if t.ownerOf(slot) == 0 {
			continue
		}
		asked.Go(func() {
			own, err := askOwner[[]SessionInfo](ctx, t.fastTier, slot, question{What: askSessions, Prefix: fastPrefix})
			if err != nil {
				t.n.log.Debug("sessions of a slot not shown", "slot", slot, "err", err)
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
