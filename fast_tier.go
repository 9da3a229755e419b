package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/wire"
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

// leave ends this process's part in the tier: it gives back what it holds, and hands its slots over.
func (t *fastTier) leave(ctx context.Context) {
	n := t.n
	ctx, cancel := n.clk.WithTimeout(ctx, n.opts.ElectionTimeout)
	defer cancel()
	t.mu.Lock()
	t.leaving = true
	owned := t.owned
	t.mu.Unlock()
	var all sync.WaitGroup
	for slot := range t.using {
		if c := t.using[slot].Load(); c != nil {
			all.Go(func() { _ = c.Shutdown(ctx) })
		}
	}
	all.Wait()
	for _, o := range owned {
		if o != nil && isClosed(o.settled) && o.err == nil {
			all.Go(func() { o.leave(ctx) })
		}
	}
	all.Wait()
}

// evict ends a session of a slot. No two slots have a client with the same number, and neither has the strict tier.
func (t *fastTier) evict(ctx context.Context, c wire.Command) error {
	slots, err := t.n.slotOwners(ctx)
	if err != nil {
		return err
	}
	for _, s := range slots {
		if s.Owner == 0 {
			continue
		}
		if err := t.ask(ctx, s.Slot, func(own *Node) error { return own.evict(ctx, c) }); !errors.Is(err, ErrNotHeld) {
			return err
		}
	}
	return ErrNotHeld
}
