package fast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// FastLevel is the lowest feature level that knows the tier.
const FastLevel = 8

// A Tier is a process's way into the fast tier: it has a client for each slot that is in use. It wraps the reader of the strict tier.
type Tier struct {
	protocol.Reader // of the strict tier; Tier overrides the reads that may concern fast names

	holder  *session.Manager // in the strict tier
	dialer  func(protocol.SlotHello) link.Dial
	binding func() (sessions.ID, bool)                     // see session.SlotConfig.Host
	using   [shard.Slots]atomic.Pointer[client.SlotClient] // its clients of slots; nil while it uses none
	counts  fastCount

	mu      sync.Mutex // taken before Env.Mu
	opening [shard.Slots]*slotOpening

	staying    context.Context // ends, under mu, when the node starts to shut down
	beginLeave context.CancelFunc
}

// NewTier returns the tier of a client. dialer returns the way to the owner of a slot.
func NewTier(hr *session.Manager, strict protocol.Reader, dialer func(protocol.SlotHello) link.Dial) *Tier {
	t := &Tier{Reader: strict, holder: hr, dialer: dialer, binding: func() (sessions.ID, bool) { return sessions.ID{}, false }}
	t.staying, t.beginLeave = context.WithCancel(hr.Ctx)
	return t
}

// clients yields the clients of the slots that are in use.
func (t *Tier) clients(yield func(*client.SlotClient) bool) {
	for slot := range t.using {
		if c := t.using[slot].Load(); c != nil && !yield(c) {
			return
		}
	}
}

// HasSession reports whether an acquire in a slot need not open a link or a session first. A nil s stands for the node's own.
func (t *Tier) HasSession(slot int, s *session.Session) bool {
	c := t.using[slot].Load()
	return c != nil && c.Manager.HasChildOf(s)
}

// Acquire takes a lock of the tier, for a session or, if that is nil, this process's own.
func (t *Tier) Acquire(ctx context.Context, s *session.Session, r session.AcquireArgs, wait bool) (h *session.Hold, queued bool, err error) {
	if len(r.Names) > 0 {
		return nil, false, check.Invalid("names", fmt.Sprintf("%d names", len(r.Names)),
			fmt.Sprintf("names that begin with %q must be acquired one by one", shard.FastPrefix))
	}
	slot := shard.SlotOf(r.Name)
	if s, err = t.holder.ParentSession(ctx, s); err != nil {
		return nil, false, fmt.Errorf("acquire %s: %w", r.Quoted(), err)
	}
	// A call that knows of no place in a queue loses nothing with its session in the slot, which may have been dormant. It waits for
	// the next owner, like one that begins a moment later.
	for retry := backoff.Default(); ; {
		h, queued, err = t.acquireOnce(ctx, slot, s, r, wait)
		if err == nil || queued || !errors.Is(err, errs.ErrSessionExpired) || s != nil && s.Err() != nil {
			return h, queued, err
		}
		if t.holder.Sleep(retry.Next(), ctx.Done()); ctx.Err() != nil {
			return nil, false, errs.WithContext(err, ctx.Err())
		}
	}
}

func (t *Tier) acquireOnce(
	ctx context.Context, slot int, s *session.Session, r session.AcquireArgs, wait bool,
) (h *session.Hold, queued bool, err error) {
	if c := t.using[slot].Load(); c != nil && s == nil { // as nearly always
		if h, queued, err = c.Manager.Acquire(ctx, nil, r, wait); !clientEnded(err) {
			return h, queued, err
		}
	}
	return t.acquireIn(ctx, slot, s, r, wait)
}

func (t *Tier) acquireIn(
	ctx context.Context, slot int, s *session.Session, r session.AcquireArgs, wait bool,
) (h *session.Hold, queued bool, err error) {
	err = t.ask(ctx, slot, func(c *client.SlotClient) (err error) {
		var own *session.Session
		if s != nil {
			if own, err = c.Manager.ChildOf(ctx, s); err != nil {
				return fmt.Errorf("acquire %s: %w", r.Quoted(), err)
			}
		}
		h, queued, err = c.Manager.Acquire(ctx, own, r, wait)
		return err
	})
	return h, queued, err
}

// ask asks a slot for something, by this process's client of it.
func (t *Tier) ask(ctx context.Context, slot int, question func(c *client.SlotClient) error) error {
	for {
		c, err := t.client(ctx, slot)
		if err != nil {
			return fmt.Errorf("slot %d of the fast tier: %w", slot, err)
		}
		if err = question(c); !clientEnded(err) {
			return err
		}
		switch failed := t.holder.Err(); {
		case failed != nil && !errors.Is(err, failed): // why the node has ended says more
			return fmt.Errorf("slot %d of the fast tier: %w", slot, failed)
		case failed != nil, c.Manager.Err() == nil && !c.Manager.Retired():
			return err
		}
		t.using[slot].CompareAndSwap(c, nil) // it ended since nobody used it, while this call began
	}
}

// clientEnded reports whether err can be the end of a slot's client, which need not be the end of the node.
func clientEnded(err error) bool {
	return err != nil && (errors.Is(err, errs.ErrClosed) || errors.Is(err, errs.ErrRetired))
}

// client returns this process's client of a slot.
func (t *Tier) client(ctx context.Context, slot int) (*client.SlotClient, error) {
	for {
		if c := t.using[slot].Load(); c != nil {
			return c, nil
		}
		if err := t.holder.Groups()[0].AwaitLevel(ctx, FastLevel, `names that begin with "`+shard.FastPrefix+`"`); err != nil {
			return nil, err
		}
		o := t.open(slot)
		select {
		case <-o.done:
			if o.err != nil {
				return nil, cmp.Or(t.holder.Err(), o.err)
			}
		case <-ctx.Done():
			return nil, t.holder.NoAnswer(ctx.Err())
		}
	}
}

// A slotOpening is the client of a slot on its way, for all who wait for it.
type slotOpening struct {
	done chan struct{}
	err  error
}

// open opens the client of a slot, for all who ask at once.
func (t *Tier) open(slot int) *slotOpening {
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
	if t.staying.Err() != nil { // nobody would free what a new client holds
		return &slotOpening{done: proc.Closed, err: errs.ErrClosed}
	}
	t.opening[slot] = o
	if !t.holder.Go(func() { t.use(slot, o) }) {
		o.err = t.holder.Err()
		close(o.done)
	}
	return o
}

// use runs the client of a slot until this node ends.
func (t *Tier) use(slot int, opening *slotOpening) {
	hr := t.holder
	c, err := client.OpenSlot(hr, slot, t.dialer(protocol.SlotHello{Slot: slot}), t.binding)
	if opening.err = err; err == nil {
		t.counts.begins(c, hr)
	}
	t.mu.Lock()
	if err == nil && t.staying.Err() == nil { // else Leave has missed it, and nobody is to use it
		t.using[slot].Store(c)
	}
	t.opening[slot] = nil
	t.mu.Unlock()
	close(opening.done)
	if err != nil {
		return
	}
	defer t.counts.ended(c)
	for last, now := uint64(0), uint64(1); hr.Sleep(limits.FastIdleElections*hr.ElectionTimeout, c.Manager.Ctx.Done()); last = now {
		if now = c.LastAsked(); c.Manager.Err() != nil || now == last && c.Retire() {
			t.using[slot].CompareAndSwap(c, nil)
			break
		}
	}
	if err := hr.Err(); err != nil {
		c.Manager.Fail(err)
	}
	_ = c.Shutdown(hr.Ctx)
}

// LoseAll ends every session in the tier, since this client has left its cluster.
func (t *Tier) LoseAll() {
	for c := range t.clients {
		c.Manager.LoseAll()
	}
}

// AddStatus adds the holds and waits in the tier.
func (t *Tier) AddStatus(s *locktype.Status) {
	for c := range t.clients {
		holds, waits := c.Manager.InUse()
		s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
	}
}

// Manage asks the owner of a fast name's slot for an operator's command about it.
func (t *Tier) Manage(ctx context.Context, name string, c wire.Command) error {
	return t.ask(ctx, shard.SlotOf(name), func(own *client.SlotClient) error { return own.Manager.GroupOf(name).Call(ctx, name, c) })
}

// Evict ends a session of a slot. No two slots have a client with the same number, and neither has the strict tier.
func (t *Tier) Evict(ctx context.Context, c wire.Command) error {
	slots, err := t.slotOwners(ctx)
	if err != nil {
		return err
	}
	for _, s := range slots {
		if s.Owner == 0 {
			continue
		}
		if err := t.ask(ctx, s.Slot, func(own *client.SlotClient) error { return own.Manager.Evict(ctx, c) }); !errors.Is(err, errs.ErrNotHeld) {
			return err
		}
	}
	return errs.ErrNotHeld
}
