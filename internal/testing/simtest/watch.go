package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Picture is what a reader knows of the locks: the holders and waiters of each
// name as texts, made from the events alone.
type Picture struct {
	Prefix string
	locks  map[string]*lockView
	Synced bool
	Missed int
	Kinds  map[quorumlock.EventKind]int
	Err    error
}

type lockView struct {
	mode             quorumlock.Mode
	holders, waiters []string
}

// NewPicture returns the empty picture of the names with a prefix.
func NewPicture(prefix string) *Picture {
	return &Picture{Prefix: prefix, locks: make(map[string]*lockView), Kinds: make(map[quorumlock.EventKind]int)}
}

func (p *Picture) lock(name string) *lockView {
	if p.locks[name] == nil {
		p.locks[name] = new(lockView)
	}
	return p.locks[name]
}

func holderText(h quorumlock.Holder) string {
	return fmt.Sprintf("%s/%d token %s slots %v kept %v lingers %v", h.Session, h.Hold, h.Token, h.Slots, h.Released, h.Lingers)
}

func waiterText(id sessions.ID, hold uint64) string { return fmt.Sprintf("%s/%d", id, hold) }

// apply applies an event, and returns what is wrong with it.
func (p *Picture) apply(e quorumlock.Event) error {
	p.Kinds[e.Kind]++
	for _, l := range e.Locks {
		if !strings.HasPrefix(l.Name, p.Prefix) {
			return fmt.Errorf("%q is shown, and was not asked for", l.Name)
		}
		if p.locks[l.Name] != nil {
			return fmt.Errorf("%q is shown twice", l.Name)
		}
		x := p.lock(l.Name)
		x.mode = l.Mode
		for _, h := range l.Holders {
			x.holders = append(x.holders, holderText(h))
		}
		for _, w := range l.Waiters {
			x.waiters = append(x.waiters, waiterText(w.Session, w.Hold))
		}
	}
	switch e.Kind {
	case quorumlock.EventSnapshot:
		if p.Synced {
			return errors.New("a snapshot after all was shown")
		}
		return nil
	case quorumlock.EventSynced:
		p.Synced = true
		return nil
	case quorumlock.EventMissed:
		p.locks, p.Synced = make(map[string]*lockView), false
		p.Missed++
		return nil
	}
	if !strings.HasPrefix(e.Name, p.Prefix) {
		return fmt.Errorf("%s of %q, which was not asked for", e.Kind, e.Name)
	}
	if err := p.lock(e.Name).change(e); err != nil {
		return fmt.Errorf("%s of %q: %w", e.Kind, e.Name, err)
	}
	return nil
}

func (x *lockView) change(e quorumlock.Event) error {
	h := quorumlock.Holder{Session: e.Session, Hold: e.Hold, Token: e.Token, Slots: e.Slots, Lingers: e.Lingers}
	switch e.Kind {
	case quorumlock.EventGranted:
		if len(x.holders) > 0 && (e.Mode == quorumlock.ModeExclusive || e.Mode != x.mode) {
			return fmt.Errorf("granted %s beside %v", e.Mode, x.holders)
		}
		x.mode = e.Mode
		x.holders = append(x.holders, holderText(h))
		if i := slices.Index(x.waiters, waiterText(e.Session, e.Hold)); i >= 0 {
			x.waiters = slices.Delete(x.waiters, i, i+1)
		}
	case quorumlock.EventReleased, quorumlock.EventLost, quorumlock.EventKept:
		i := slices.IndexFunc(x.holders, func(s string) bool {
			return strings.HasPrefix(s, fmt.Sprintf("%s/%d token %s slots", e.Session, e.Hold, e.Token))
		})
		if i < 0 {
			return fmt.Errorf("%s token %s is not among %v", e.Session, e.Token, x.holders)
		}
		if e.Kind == quorumlock.EventKept {
			x.holders[i] = strings.Replace(x.holders[i], "kept false", "kept true", 1)
		} else {
			x.holders = slices.Delete(x.holders, i, i+1)
		}
		if e.Kind == quorumlock.EventLost && e.Cause == nil {
			return errors.New("nobody says why")
		}
	case quorumlock.EventQueued:
		x.waiters = append(x.waiters, waiterText(e.Session, e.Hold))
	case quorumlock.EventLeft:
		i := slices.Index(x.waiters, waiterText(e.Session, e.Hold))
		if i < 0 {
			return fmt.Errorf("%s is not among %v", e.Session, x.waiters)
		}
		x.waiters = slices.Delete(x.waiters, i, i+1)
	case quorumlock.EventSettled:
		if len(x.holders) != 1 || !strings.HasSuffix(x.holders[0], "lingers true") {
			return fmt.Errorf("it did not linger: %v", x.holders)
		}
		x.holders[0] = holderText(h)
	case quorumlock.EventDowngraded:
		x.mode = quorumlock.ModeShared
	case quorumlock.EventResized:
	default:
		return errors.New("unknown kind")
	}
	return nil
}

// Text shows the picture, with the waiters in their order.
func (p *Picture) Text() string {
	var all []string
	for name, x := range p.locks {
		if len(x.holders)+len(x.waiters) > 0 {
			all = append(all, x.text(name))
		}
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}

func (x *lockView) text(name string) string {
	slices.Sort(x.holders)
	mode := quorumlock.Mode(0)
	if len(x.holders) > 0 {
		mode = x.mode
	}
	return fmt.Sprintf("%s %s: %v, then %v", name, mode, x.holders, x.waiters)
}

// ListedText is the Text of what List gives.
func ListedText(t *testing.T, n *quorumlock.Node, prefix string) string {
	list, err := ListOf(n, Soon(t), prefix)
	require.NoError(t, err)
	p := NewPicture(prefix)
	require.NoError(t, p.apply(quorumlock.Event{Kind: quorumlock.EventSnapshot, Locks: list}))
	return p.Text()
}

// A WatchReader follows a watch and notes what it knows. It is slow now and then.
type WatchReader struct {
	Mu      sync.Mutex
	Picture *Picture
	Slow    func() time.Duration
}

// Look looks at what the reader knows.
func (r *WatchReader) Look(f func(p *Picture)) {
	r.Mu.Lock()
	defer r.Mu.Unlock()
	f(r.Picture)
}

// Run follows the watch until it ends.
func (r *WatchReader) Run(ctx context.Context, n *quorumlock.Node) {
	for e, err := range n.Watch(ctx, r.Picture.Prefix) {
		r.Mu.Lock()
		if r.Picture.Err == nil {
			r.Picture.Err = err
		}
		if err == nil {
			if r.Picture.Err = r.Picture.apply(e); r.Picture.Err != nil {
				r.Mu.Unlock()
				return
			}
		}
		r.Mu.Unlock()
		if d := r.Slow(); d > 0 {
			Elapse(d)
		}
	}
}

// UseHold does something with a hold, and mostly releases it.
func UseHold(ctx context.Context, t *testing.T, n *quorumlock.Node, h *quorumlock.Hold, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	switch rng.IntN(12) {
	case 0, 1:
		_ = h.Downgrade(ctx)
	case 2:
		_ = n.Admin().ForceRelease(ctx, h.Name(), h.Token(), quorumlock.Audit{By: "ops", Reason: "test"})
	case 3:
		_ = n.Admin().ForceClose(ctx, h.Session().ID(), quorumlock.Audit{By: "ops", Reason: "test"})
	case 4, 5:
		_ = n.Admin().Resize(ctx, "bp", 1+rng.IntN(4))
	case 6:
		Elapse(5 * time.Second)
	case 7:
		return // it stays until its session ends
	}
	Elapse(time.Duration(rng.IntN(300)) * time.Millisecond)
	if err := h.Release(ctx); err != nil && !errors.Is(err, quorumlock.ErrLost) && ctx.Err() == nil {
		t.Error(err)
	}
}

// Churn takes and frees locks so often that twice as many changes are made.
func Churn(t *testing.T, n *quorumlock.Node, times int) {
	t.Helper()
	const at = 64
	var wg sync.WaitGroup
	for k := range at {
		wg.Go(func() {
			for i := k; i < times; i += at {
				h, err := n.TryAcquire(t.Context(), fmt.Sprint("churn ", i))
				if err == nil {
					err = h.Release(t.Context())
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// Watching collects what a watch tells.
func Watching(t *testing.T, n *quorumlock.Node, prefix string) (events chan quorumlock.Event) {
	events = make(chan quorumlock.Event, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		for e, err := range n.Watch(ctx, prefix) {
			if err != nil {
				return
			}
			events <- e
		}
	}()
	return events
}

// EventTexts returns the events collected by Watching as texts.
func EventTexts(events chan quorumlock.Event) (all []string) {
	synctest.Wait()
	for len(events) > 0 {
		e := <-events
		s := fmt.Sprintf("%s %s", e.Kind, e.Name)
		if e.Token != 0 {
			s += fmt.Sprint(" ", e.Token)
		}
		for _, l := range e.Locks {
			s += fmt.Sprintf(" %s=%s", l.Name, l.Holders[0].Token)
		}
		if e.Cause != nil {
			s += ": " + e.Cause.Error()
		}
		all = append(all, s)
	}
	return all
}
