package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// fastIdle is for how many election timeouts a process keeps its link to a slot that it does not use, and
	// the owner a slot that nobody uses.
	fastIdle = 30
)

const (
	// fastLevel is the lowest feature level that knows the tier.
	fastLevel = 8
)

// A fastTier is a process's way into the fast tier: it has a client for each slot that is in use. It wraps the reader of the strict tier.
type fastTier struct {
	n       *holder // in the strict tier
	strict  reader
	dialer  func(slotHello) link.Dial
	binding func() (sessions.ID, bool)        // as in holder.Config
	using   [fastSlots]atomic.Pointer[uplink] // its clients of slots; nil while it uses none
	counts  fastCount

	mu      sync.Mutex // taken before n.mu
	opening [fastSlots]*slotOpening
	leaving bool // this node shuts down
}

// A slotOpening is the client of a slot on its way, for all who wait for it.
type slotOpening struct {
	done chan struct{}
	err  error
}

// newTier returns the tier of a client. dialer returns the way to the owner of a slot.
func newTier(n *holder, strict reader, dialer func(slotHello) link.Dial) *fastTier {
	return &fastTier{n: n, strict: strict, dialer: dialer}
}

// clients yields the clients of the slots that are in use.
func (t *fastTier) clients(yield func(*uplink) bool) {
	for slot := range t.using {
		if c := t.using[slot].Load(); c != nil && !yield(c) {
			return
		}
	}
}

// acquire takes a lock of the tier, for a session or, if that is nil, this process's own.
func (t *fastTier) acquire(ctx context.Context, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	if len(r.names) > 0 {
		return nil, false, newInvalid("names", fmt.Sprintf("%d names", len(r.names)), fmt.Sprintf("names that begin with %q must be acquired one by one", fastPrefix))
	}
	slot := slotOf(r.name)
	if s, err = t.n.sessionForSlots(ctx, s); err != nil {
		return nil, false, fmt.Errorf("acquire %s: %w", r.what(), err)
	}
	if c := t.using[slot].Load(); c != nil && s == nil { // as nearly always
		if h, queued, err = c.n.acquire(ctx, nil, r, wait); !errors.Is(err, ErrClosed) {
			return h, queued, err
		}
	}
	return t.acquireIn(ctx, slot, s, r, wait)
}

func (t *fastTier) acquireIn(ctx context.Context, slot int, s *Session, r request, wait bool) (h *Hold, queued bool, err error) {
	err = t.ask(ctx, slot, func(c *uplink) (err error) {
		var own *Session
		if s != nil {
			if own, err = s.within(ctx, c.n); err != nil {
				return fmt.Errorf("acquire %s: %w", r.what(), err)
			}
		}
		h, queued, err = c.n.acquire(ctx, own, r, wait)
		return err
	})
	return h, queued, err
}

// ask asks a slot for something, by this process's client of it.
func (t *fastTier) ask(ctx context.Context, slot int, question func(c *uplink) error) error {
	for {
		c, err := t.client(ctx, slot)
		if err != nil {
			return fmt.Errorf("slot %d of the fast tier: %w", slot, err)
		}
		if err = question(c); !errors.Is(err, ErrClosed) || t.n.err() != nil || c.n.err() == nil && !c.n.retired() {
			return err
		}
		t.using[slot].CompareAndSwap(c, nil) // it ended since nobody used it, while this call began
	}
}

// client returns this process's client of a slot.
func (t *fastTier) client(ctx context.Context, slot int) (*uplink, error) {
	for {
		if c := t.using[slot].Load(); c != nil {
			return c, nil
		}
		if err := t.n.allGroups()[0].awaitLevel(ctx, fastLevel, `names that begin with "`+fastPrefix+`"`); err != nil {
			return nil, err
		}
		o := t.open(slot)
		select {
		case <-o.done:
			if o.err != nil {
				return nil, cmp.Or(t.n.err(), o.err)
			}
		case <-ctx.Done():
			return nil, t.n.noAnswer(ctx.Err())
		}
	}
}

// open opens the client of a slot, for all who ask at once.
func (t *fastTier) open(slot int) *slotOpening {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.opening[slot]; o != nil {
		return o
	}
	o := &slotOpening{done: make(chan struct{})}
	if t.using[slot].Load() != nil { // another call has opened it since this one looked
		close(o.done)
		return o
	}
	if t.leaving { // nobody would free what a new client holds
		return &slotOpening{done: alreadyClosed, err: ErrClosed}
	}
	t.opening[slot] = o
	if !t.n.begin(func() { t.use(slot, o) }) {
		o.err = t.n.err()
		close(o.done)
	}
	return o
}

// use runs the client of a slot until this node ends.
func (t *fastTier) use(slot int, opening *slotOpening) {
	n := t.n
	c, err := openSlotClient(n, slot, t.dialer(slotHello{Slot: slot}), t.binding)
	if opening.err = err; err == nil {
		t.counts.begins(c, n)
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
	for last, now := uint64(0), uint64(1); n.later(fastIdle * n.ElectionTimeout); last = now {
		if now = c.lastAsked(); now == last && c.retire() {
			t.using[slot].CompareAndSwap(c, nil)
			break
		}
	}
	if err := n.err(); err != nil {
		c.n.fail(err)
	}
	_ = c.Shutdown(n.ctx)
}

// leave gives back what this process holds in the tier. It takes an election timeout at most.
func (t *fastTier) leave(ctx context.Context) {
	ctx, cancel := t.n.clk.WithTimeout(ctx, t.n.ElectionTimeout)
	defer cancel()
	t.mu.Lock()
	t.leaving = true
	t.mu.Unlock()
	var all sync.WaitGroup
	for c := range t.clients {
		all.Go(func() { _ = c.Shutdown(ctx) })
	}
	all.Wait()
}

// loseAll ends every session in the tier, since this client has left its cluster.
func (t *fastTier) loseAll() {
	for c := range t.clients {
		c.n.loseAll()
	}
}

// addStatus adds the holds and waits in the tier.
func (t *fastTier) addStatus(s *Status) {
	for c := range t.clients {
		holds, waits := c.n.inUse()
		s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
	}
}

// manage asks the owner of a fast name's slot for an operator's command about it.
func (t *fastTier) manage(ctx context.Context, name string, c wire.Command) error {
	return t.ask(ctx, slotOf(name), func(own *uplink) error { return own.n.groupOf(name).call(ctx, name, c) })
}

// evict ends a session of a slot. No two slots have a client with the same number, and neither has the strict tier.
func (t *fastTier) evict(ctx context.Context, c wire.Command) error {
	slots, err := t.slotOwners(ctx)
	if err != nil {
		return err
	}
	for _, s := range slots {
		if s.Owner == 0 {
			continue
		}
		if err := t.ask(ctx, s.Slot, func(own *uplink) error { return own.n.evict(ctx, c) }); !errors.Is(err, ErrNotHeld) {
			return err
		}
	}
	return ErrNotHeld
}
