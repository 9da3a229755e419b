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
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
)

// dial returns the way to the owner of a slot: to whom this replica's copy of the log shows as that, or else to one replica after the
// other, in the order of the slot.
func (t *fastTier) dial(h slotHello) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		n, tries := t.n, &t.tries[h.Slot]
		if n.up != nil { // any replica knows the way
			return n.up.home.dialSlot(ctx, h)
		}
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
		if to == n.opts.ReplicaID {
			mine, theirs := link.Pipe()
			if !n.begin(func() { t.serve(n.opts.ReplicaID, h, theirs) }) {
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
func (t *fastTier) connect(ctx context.Context, slot int, to uint64) (link.Stream, error) {
	n := t.n
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lost := func(r ReplicaHealth) bool { return r.ID == to && !r.Reachable }
	n.begin(func() {
		defer cancel()
		for n.later(n.opts.ElectionTimeout/8, ctx.Done()) && ctx.Err() == nil {
			if owner := t.ownerOf(slot); owner != to && (owner != 0 || slices.ContainsFunc(n.voters(), lost)) {
				return
			}
		}
	})
	return n.host.Connect(ctx, to)
}

// ownerOf returns the replica that owns a slot as far as this one knows, or 0.
func (t *fastTier) ownerOf(slot int) (owner uint64) {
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
func (t *fastTier) order(slot int) []uint64 {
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
func (n *Node) connected(from uint64, s raft.Stream) {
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
			n.fast.serve(from, h, s)
		}
	case frameOffer:
		if frame[1] < fastSlots {
			delay, _ := binary.Uvarint(frame[2:])
			_, _ = n.fast.own(int(frame[1]), func(o *ownedSlot) error { return o.inherit(s, time.Duration(delay)) })
		}
	}
}

// serve serves a client of a slot, if this replica owns it or can.
func (t *fastTier) serve(from uint64, h slotHello, s link.Stream) {
	defer s.Close()
	c := &link.Caller{Name: h.Name, Host: h.Host, MaxClients: math.MaxInt}
	if c.Replica = c.Name+c.Host == ""; c.Replica {
		c.Host = fmt.Sprint("replica ", from)
	}
	o, err := t.own(h.Slot, (*ownedSlot).take)
	if err == nil {
		err = o.node.serve(context.Background(), c, s)
	}
	t.n.log.Debug("link to a slot ended", "slot", h.Slot, "replica", from, "err", err)
}

// own makes this replica the owner of a slot, unless another one is. take is how, if it is not the owner yet.
func (t *fastTier) own(slot int, take func(*ownedSlot) error) (*ownedSlot, error) {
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
func (t *fastTier) sessions(ctx context.Context) (busy []SessionInfo) {
	var asked sync.WaitGroup
	var mu sync.Mutex
	for slot := range fastSlots {
		if t.ownerOf(slot) == 0 {
			continue
		}
		asked.Go(func() {
			own, err := askOwner[[]SessionInfo](ctx, t, slot, question{What: askSessions, Prefix: FastPrefix})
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

var (
	errNotOwner = errors.New("quorumlock: this replica does not own the slot")
	errTokens   = errors.New("quorumlock: one entry of a slot needed more tokens than were reserved")
)
