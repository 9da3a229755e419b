package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

// The fast tier grants names from the memory of one replica. Its names are cut into slots. The owner of a slot, who has the
// slot's strict lock, runs a node over a log in memory, and whoever uses the slot is a client of that node. The argument
// is in docs/design/fast-tier.md.

// A fastTier is the part that this process has in the fast tier.
type fastTier struct {
	n      *Node
	using  [fastSlots]atomic.Pointer[Node] // its clients of slots; nil while it uses none
	tries  [fastSlots]atomic.Uint32        // how often replicas were asked to own a slot without an owner
	owns   atomic.Int32                    // how many slots this replica owns
	moving atomic.Bool                     // one of them is handed to a replica that has returned
	binds  atomic.Bool                     // the cluster has bindLevel

	counts fastCount
	legacy legacyLocks

	mu      sync.Mutex // taken before Node.mu
	opening [fastSlots]*opening
	owned   [fastSlots]*ownedSlot
	leaving bool // this node shuts down
}

func slotName(slot int) string { return fmt.Sprint(slotPrefix, slot) }

// acquire takes a lock of the tier, for a session or, if that is nil, this process's own.
func (t *fastTier) acquire(ctx context.Context, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	if len(r.names) > 0 {
		return nil, false, &InvalidError{"names", fmt.Sprintf("%d names", len(r.names)), fmt.Sprintf("names that begin with %q must be acquired one by one", FastPrefix)}
	}
	slot := slotOf(r.name)
	if s == nil && t.n.quotas.perSession() { // the node's own session has some that count both tiers
		if s, err = t.n.ownSession(ctx); err != nil {
			return nil, false, fmt.Errorf("acquire %s: %w", r.what(), err)
		}
	}
	if c := t.using[slot].Load(); c != nil && s == nil { // as nearly always
		if h, queued, err = c.acquire(ctx, nil, r, wait); !errors.Is(err, ErrClosed) {
			return h, queued, err
		}
	}
	return t.acquireIn(ctx, slot, s, r, wait)
}

func (t *fastTier) acquireIn(ctx context.Context, slot int, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	err = t.ask(ctx, slot, func(c *Node) error {
		own, err := t.within(ctx, c, s)
		if err != nil {
			return fmt.Errorf("acquire %s: %w", r.what(), err)
		}
		h, queued, err = c.acquire(ctx, own, r, wait)
		return err
	})
	return h, queued, err
}

// ask asks a slot for something, by this process's client of it.
func (t *fastTier) ask(ctx context.Context, slot int, question func(c *Node) error) error {
	for {
		c, err := t.client(ctx, slot)
		if err != nil {
			return fmt.Errorf("slot %d of the fast tier: %w", slot, err)
		}
		if err = question(c); !errors.Is(err, ErrClosed) || t.n.err() != nil || c.err() == nil && !c.retired() {
			return err
		}
		t.using[slot].CompareAndSwap(c, nil) // it ended since nobody used it, while this call began
	}
}

// client returns this process's client of a slot.
func (t *fastTier) client(ctx context.Context, slot int) (*Node, error) {
	for {
		if c := t.using[slot].Load(); c != nil {
			return c, nil
		}
		if err := t.n.groups[0].awaitLevel(ctx, fastLevel, `names that begin with "`+FastPrefix+`"`); err != nil {
			return nil, err
		}
		o := t.open(slot)
		select {
		case <-o.done:
			if o.err != nil {
				return nil, cmp.Or(t.n.err(), o.err)
			}
		case <-ctx.Done():
			return nil, noAnswer(ctx.Err(), t.n.groups)
		}
	}
}

// within returns what a session is in a slot: one that the slot's owner knows, and that ends with it.
func (t *fastTier) within(ctx context.Context, c *Node, s *Session) (*Session, error) {
	if s == nil {
		return nil, nil
	}
	n := t.n
	n.mu.Lock()
	own := s.inSlots[c]
	n.mu.Unlock()
	if own != nil && own.Err() == nil {
		return own, nil
	}
	o := sessionOptions{ttl: s.ttl, owner: s.owner, maxWaits: -1, remote: s.remote}
	if s.maxWaits != anyNumber {
		o.maxWaits = int(s.maxWaits)
	}
	own, err := c.openSession(ctx, o)
	if err != nil {
		return nil, err
	}
	own.quota, own.whole = s.quota, s
	n.mu.Lock()
	defer n.mu.Unlock()
	switch other := s.inSlots[c]; {
	case s.state == sessionOver:
		err = s.cause
	case other != nil && !isClosed(other.done): // another call was quicker
		own, other = other, own
		c.begin(func() { _ = other.Close(c.ctx) })
		return own, nil
	}
	if err != nil || !c.begin(func() { own.endWith(s) }) {
		c.begin(func() { _ = own.Close(c.ctx) })
		return nil, cmp.Or(err, ErrClosed)
	}
	if s.inSlots == nil {
		s.inSlots = make(map[*Node]*Session)
	}
	s.inSlots[c] = own
	return own, nil
}

// endWith ends a session when another one ends.
func (s *Session) endWith(other *Session) {
	select {
	case <-other.done:
		if err := other.n.err(); err != nil { // a node that stops tells nobody: its holders may not be done
			s.n.fail(err)
			return
		}
		cause := other.Err()
		s.n.mu.Lock()
		defer s.n.mu.Unlock()
		s.n.endSessionLocked(s, cause)
	case <-s.done:
		other.n.mu.Lock()
		defer other.n.mu.Unlock()
		if other.inSlots[s.n] == s {
			delete(other.inSlots, s.n)
		}
	}
}

// open opens the client of a slot, for all who ask at once.
func (t *fastTier) open(slot int) *opening {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.opening[slot]; o != nil {
		return o
	}
	o := &opening{done: make(chan struct{})}
	if t.using[slot].Load() != nil { // another call has opened it since this one looked
		close(o.done)
		return o
	}
	if t.leaving { // nobody would free what a new client holds
		return &opening{done: alreadyClosed, err: ErrClosed}
	}
	t.opening[slot] = o
	if !t.n.begin(func() { t.use(slot, o) }) {
		o.err = t.n.err()
		close(o.done)
	}
	return o
}

// use runs the client of a slot until this node ends.
func (t *fastTier) use(slot int, opening *opening) {
	n := t.n
	c, err := openClient(n.ctx, Options{Owner: n.opts.Owner, SessionTTL: n.opts.SessionTTL, Logger: n.log.With("slot", slot), OnJeopardy: n.opts.OnJeopardy,
		clock: n.opts.clock, trust: n.opts.trust, level: n.opts.level, jitter: n.opts.jitter, chained: true, quotas: n.quotas, whole: n}, t.dial(slotHello{Slot: slot}))
	if opening.err = err; err == nil {
		t.counts.begins(c, &n.counting)
	}
	t.mu.Lock()
	if err == nil && !t.leaving { // else leave has missed it, and nobody is to use it
		t.using[slot].Store(c)
	}
	t.opening[slot] = nil
	t.mu.Unlock()
	close(opening.done)
	if err != nil {
		return
	}
	defer t.counts.ended(c)
	for last, now := uint64(0), uint64(1); n.later(fastIdle * n.opts.ElectionTimeout); last = now {
		if now = c.lastAsked(); now == last && c.retire() {
			t.using[slot].CompareAndSwap(c, nil)
			break
		}
	}
	if err := n.err(); err != nil {
		c.fail(err)
	}
	_ = c.Shutdown(n.ctx)
}

// lastAsked is the number of the last request or question of a client.
func (n *Node) lastAsked() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.up.mu.Lock()
	defer n.up.mu.Unlock()
	return n.lastHold + n.up.asked
}

// retire lets nobody use a client any more, unless it has something under way.
func (n *Node) retire() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.up.mu.Lock()
	busy := len(n.up.questions) > 0
	n.up.mu.Unlock()
	if holds, waits := n.claimsLocked(); busy || holds+waits > 0 {
		return false
	}
	n.draining = true
	for _, s := range n.sessions {
		n.endSessionLocked(s, ErrClosed)
	}
	return true
}

func (n *Node) retired() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.draining
}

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

// count adds what concerns the tier.
func (t *fastTier) count(s *Stats) {
	t.counts.addTo(s)
	s.SlotsOwned = int(t.owns.Load())
}

// describe is Node.Describe for a name of the tier.
func (t *fastTier) describe(ctx context.Context, name string) (info LockInfo, err error) {
	if stale(ctx) && t.n.up == nil {
		return info, fmt.Errorf("%q: a replica keeps no copy of the fast tier: %w", name, t.n.lastOutage())
	}
	err = t.ask(ctx, slotOf(name), func(c *Node) error {
		info, err = c.Describe(ctx, name)
		return err
	})
	return info, err
}

// list is Node.List where names of the tier may be among the locks.
func (t *fastTier) list(ctx context.Context, prefix, after string) iter.Seq2[LockInfo, error] {
	return func(yield func(LockInfo, error) bool) {
		var sources []iter.Seq2[LockInfo, error]
		switch {
		case isFast(prefix):
		case t.n.up != nil:
			sources = append(sources, t.n.up.list(ctx, prefix, after))
		default:
			sources = append(sources, t.n.listHere(ctx, prefix, after))
		}
		slots, err := t.n.slotOwners(ctx)
		for _, s := range slots {
			if s.Owner == 0 { // then nothing is held in it
				continue
			}
			sources = append(sources, t.listSlot(ctx, s.Slot, prefix, after))
		}
		if err != nil {
			yield(LockInfo{}, err)
			return
		}
		merge(sources, yield)
	}
}

// watch is Node.Watch for names of the tier. It returns true if all is to be shown anew.
func (t *fastTier) watch(ctx context.Context, prefix string, yield func(Event, error) bool) (anew bool) {
	type told struct {
		Event
		err error
	}
	events := make(chan told)
	inner, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	for slot := range fastSlots {
		all.Go(func() {
			tell := func(e told) bool {
				select {
				case events <- e:
				case <-inner.Done():
				}
				return inner.Err() == nil
			}
			c, err := t.client(inner, slot)
			if err != nil {
				tell(told{err: err})
				return
			}
			for e, err := range c.Watch(inner, prefix) {
				if !tell(told{e, err}) {
					return
				}
			}
		})
	}
	for synced := 0; ; {
		var e told
		select {
		case e = <-events:
		case <-ctx.Done():
			yield(Event{}, ctx.Err())
			return false
		}
		switch {
		case e.err != nil:
			yield(Event{}, e.err)
			return false
		case e.Kind == EventSynced:
			if synced++; synced < fastSlots {
				continue
			}
		}
		if !yield(e.Event, nil) {
			return false
		}
		if e.Kind == EventMissed {
			return true
		}
	}
}
