package scenarios

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/local"
	"github.com/quorumlock/quorumlock/internal/probe"
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/simtest"
	"github.com/quorumlock/quorumlock/internal/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A snapshot is what a reader knows of the locks: the holders and waiters of each
// name as texts, made from the events alone.
type snapshot struct {
	prefix string
	locks  map[string]*lockView
	synced bool
	missed int
	kinds  map[quorumlock.EventKind]int
	err    error
}

type lockView struct {
	mode             quorumlock.Mode
	holders, waiters []string
}

func newSnapshot(prefix string) *snapshot {
	return &snapshot{prefix: prefix, locks: make(map[string]*lockView), kinds: make(map[quorumlock.EventKind]int)}
}

func (p *snapshot) lock(name string) *lockView {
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
func (p *snapshot) apply(e quorumlock.Event) error {
	p.kinds[e.Kind]++
	for _, l := range e.Locks {
		if !strings.HasPrefix(l.Name, p.prefix) {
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
		if p.synced {
			return errors.New("a snapshot after all was shown")
		}
		return nil
	case quorumlock.EventSynced:
		p.synced = true
		return nil
	case quorumlock.EventMissed:
		p.locks, p.synced = make(map[string]*lockView), false
		p.missed++
		return nil
	}
	if !strings.HasPrefix(e.Name, p.prefix) {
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

// text shows the snapshot, with the waiters in their order.
func (p *snapshot) text() string {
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

// listed is the snapshot that List gives.
func listed(t *testing.T, n *quorumlock.Node, prefix string) string {
	list, err := simtest.ListOf(n, simtest.Soon(t), prefix)
	require.NoError(t, err)
	p := newSnapshot(prefix)
	require.NoError(t, p.apply(quorumlock.Event{Kind: quorumlock.EventSnapshot, Locks: list}))
	return p.text()
}

// A reader follows a watch and notes what it knows. It is slow now and then.
type reader struct {
	mu   sync.Mutex
	p    *snapshot
	slow func() time.Duration
}

// look looks at what the reader knows.
func (r *reader) look(f func(p *snapshot)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(r.p)
}

func (r *reader) run(ctx context.Context, n *quorumlock.Node) {
	for e, err := range n.Watch(ctx, r.p.prefix) {
		r.mu.Lock()
		if r.p.err == nil {
			r.p.err = err
		}
		if err == nil {
			if r.p.err = r.p.apply(e); r.p.err != nil {
				r.mu.Unlock()
				return
			}
		}
		r.mu.Unlock()
		if d := r.slow(); d > 0 {
			time.Sleep(d)
		}
	}
}

// What watchers know from the events is what List says, whenever nothing changes:
// for several watchers, begun at any moment, for all kinds of changes at once.
func TestWatchTellsAll(t *testing.T) {
	kinds := make(map[quorumlock.EventKind]int)
	all := testenv.Sized(4, 1)
	for _, seed := range simlog.Seeds(t, all) {
		ok := t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				watchAll(t, s, nodes, seed, kinds)
			})
		})
		if !ok {
			t.Fatalf("replay with %s=%d", testenv.SeedVar, seed)
		}
	}
	if os.Getenv(testenv.SeedVar) != "" || all < 4 {
		return // fewer runs need not have all kinds
	}
	for _, k := range []quorumlock.EventKind{quorumlock.EventSnapshot, quorumlock.EventSynced, quorumlock.EventGranted, quorumlock.EventReleased, quorumlock.EventKept, quorumlock.EventLost,
		quorumlock.EventQueued, quorumlock.EventLeft, quorumlock.EventDowngraded, quorumlock.EventResized, quorumlock.EventSettled, quorumlock.EventMissed} {
		require.NotZero(t, kinds[k], k.String())
	}
}

func watchAll(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, seed uint64, kinds map[quorumlock.EventKind]int) {
	rng := rand.New(rand.NewPCG(seed, 3))
	ctx, cancel := context.WithCancel(t.Context())
	var watchers, calls sync.WaitGroup
	var readers []*reader
	watch := func() {
		r := &reader{p: newSnapshot([]string{"", "a", "b", "b1"}[rng.IntN(4)]), slow: func() time.Duration { return 0 }}
		id := uint64(1 + rng.IntN(3))
		readers = append(readers, r)
		watchers.Go(func() { r.run(ctx, nodes[id]) })
	}
	watch()
	for range 12 {
		stop, end := context.WithCancel(ctx)
		for id := range nodes {
			for k := range uint64(3) {
				own := rand.New(rand.NewPCG(seed, 100*id+k+rng.Uint64N(1<<30)))
				calls.Go(func() { doAll(stop, t, nodes[id], own) })
			}
		}
		watch()
		simtest.Elapse(time.Duration(rng.IntN(8000)) * time.Millisecond)
		switch rng.IntN(4) {
		case 0:
			s.Pause(3, true)
			simtest.Elapse(2 * time.Second)
			s.CatchUp(3)
		case 1:
			s.Cut(4)
			simtest.Elapse(quorumlock.DefaultSessionTTL)
			s.Heal()
		}
		watch()
		end()
		calls.Wait()
		simtest.Elapse(time.Minute) // MinHold and MaxHold end
		synctest.Wait()
		for i, r := range readers {
			r.look(func(p *snapshot) {
				require.NoError(t, p.err, "reader %d", i)
				require.True(t, p.synced)
				require.Equal(t, listed(t, nodes[1], p.prefix), p.text(), "reader %d, of %q", i, p.prefix)
			})
		}
	}
	cancel()
	watchers.Wait()
	for _, r := range readers {
		require.ErrorIs(t, r.p.err, context.Canceled)
		for k, n := range r.p.kinds {
			kinds[k] += n
		}
	}
	for _, n := range nodes {
		require.Zero(t, probe.Watching(n, 0), "the ring is there only while somebody watches")
	}
}

// doAll makes calls of all kinds until ctx ends; some holds stay for the next round.
func doAll(ctx context.Context, t *testing.T, n *quorumlock.Node, rng *rand.Rand) {
	var s simtest.Locker = n
	if own, err := n.OpenSession(ctx, quorumlock.TTL(6*time.Second)); err == nil && rng.IntN(2) == 0 {
		s = own
	}
	for ctx.Err() == nil {
		name := []string{"a1", "a2", "b1", "b11", "b2"}[rng.IntN(5)]
		var opts []quorumlock.AcquireOption
		switch rng.IntN(4) {
		case 0:
			opts = append(opts, quorumlock.Shared())
		case 1:
			name, opts = "bp", append(opts, quorumlock.Limit(3), quorumlock.Permits(1+rng.IntN(2)))
		}
		lingers := len(opts) == 0 && rng.IntN(2) == 0
		if lingers {
			opts = append(opts, quorumlock.Linger(2*time.Second))
		}
		if !lingers && rng.IntN(6) == 0 {
			opts = append(opts, quorumlock.MinHold(2*time.Second))
		}
		if !lingers && rng.IntN(6) == 0 {
			opts = append(opts, quorumlock.MaxHold(4*time.Second), quorumlock.LockDelay(time.Second))
		}
		try, cancel := context.WithTimeout(ctx, time.Duration(1+rng.IntN(1500))*time.Millisecond)
		var h *quorumlock.Hold
		var err error
		if rng.IntN(8) == 0 {
			h, err = n.AcquireAll(try, []string{"a1", "b1", fmt.Sprint("c", rng.IntN(9))})
		} else {
			h, err = s.Acquire(try, name, opts...)
		}
		cancel()
		if err == nil {
			use(ctx, t, n, h, rng)
		} else if !errors.Is(err, quorumlock.ErrHeld) && !errors.Is(err, quorumlock.ErrMode) && !errors.Is(err, quorumlock.ErrPermits) && !errors.Is(err, context.DeadlineExceeded) &&
			!errors.Is(err, context.Canceled) && !errors.Is(err, quorumlock.ErrSessionExpired) && !errors.Is(err, quorumlock.ErrRevoked) && !errors.Is(err, quorumlock.ErrSessionClosed) {
			t.Error(err)
		}
		if own, ok := s.(*quorumlock.Session); ok && own.Err() != nil {
			s = n
		}
	}
	if own, ok := s.(*quorumlock.Session); ok && rng.IntN(2) == 0 {
		_ = own.Close(ctx) // it goes on in the background
	}
}

// use does something with a hold, and mostly releases it.
func use(ctx context.Context, t *testing.T, n *quorumlock.Node, h *quorumlock.Hold, rng *rand.Rand) {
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
		time.Sleep(5 * time.Second)
	case 7:
		return // it stays until its session ends
	}
	time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
	if err := h.Release(ctx); err != nil && !errors.Is(err, quorumlock.ErrLost) && ctx.Err() == nil {
		t.Error(err)
	}
}

// A reader that falls behind is told so and gets a new snapshot, over and over if
// need be, and never a change out of order.
func TestSlowReaderIsToldThatItMissedSomething(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		r := &reader{p: newSnapshot("")}
		gate := make(chan struct{})
		r.slow = func() time.Duration { <-gate; return 0 }
		ctx, cancel := context.WithCancel(t.Context())
		var done sync.WaitGroup
		done.Go(func() { r.run(ctx, nodes[1]) })
		synctest.Wait()
		defer done.Wait()
		defer cancel()
		kept, err := nodes[2].Acquire(simtest.Soon(t), "kept")
		require.NoError(t, err)
		churn(t, nodes[2], local.KeptChanges/2+10)
		synctest.Wait()
		close(gate)
		synctest.Wait()
		r.look(func(p *snapshot) {
			require.NoError(t, p.err)
			require.Equal(t, 1, p.missed)
			require.True(t, p.synced)
			require.Equal(t, listed(t, nodes[1], ""), p.text())
			require.Contains(t, p.text(), "kept")
		})
		// What fits is not missed.
		churn(t, nodes[2], local.KeptChanges/2-100)
		simtest.Elapse(time.Second) // a reader lets a stream of changes gather
		r.look(func(p *snapshot) {
			require.Equal(t, 1, p.missed)
			require.GreaterOrEqual(t, p.kinds[quorumlock.EventGranted], local.KeptChanges/2-100)
		})
		require.NoError(t, kept.Release(simtest.Soon(t)))
		cancel()
		done.Wait()
		require.ErrorIs(t, r.p.err, context.Canceled)
	})
}

// churn takes and frees locks so often that twice as many changes are made.
func churn(t *testing.T, n *quorumlock.Node, times int) {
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

// A reader that is too slow for even one snapshot ends all the same when its ctx
// does, or the node closes, and so does one that stops in the middle of it.
func TestWatchEnds(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for i := range 100 {
			_, err := nodes[2].Acquire(simtest.Soon(t), fmt.Sprint("name ", i))
			require.NoError(t, err)
		}
		gone := func() {
			t.Helper()
			for id, n := range nodes {
				require.Zero(t, probe.Watching(n, 0), id)
			}
		}
		for _, kind := range []quorumlock.EventKind{quorumlock.EventSnapshot, quorumlock.EventSynced} {
			for e, err := range nodes[1].Watch(t.Context(), "") {
				require.NoError(t, err)
				require.True(t, probe.Watching(nodes[1], 0).Ring)
				if e.Kind == kind {
					break
				}
			}
			gone()
		}
		require.Panics(t, func() {
			for range nodes[1].Watch(t.Context(), "") {
				panic("reader")
			}
		})
		gone()

		for what, end := range map[string]func(cancel context.CancelFunc){
			"ctx":  func(cancel context.CancelFunc) { cancel() },
			"node": func(context.CancelFunc) { require.NoError(t, nodes[3].Close()) },
		} {
			id := map[string]uint64{"ctx": 1, "node": 3}[what]
			ctx, cancel := context.WithCancel(t.Context())
			events, errs := 0, 0
			for _, err := range nodes[id].Watch(ctx, "") {
				if err != nil {
					errs++
					require.ErrorIs(t, err, map[string]error{"ctx": context.Canceled, "node": quorumlock.ErrClosed}[what])
					continue
				}
				if events++; events == 3 {
					end(cancel) // in the middle of the snapshot
				}
				require.LessOrEqual(t, events, 3, "nothing more")
			}
			require.Equal(t, 1, errs)
			cancel()
		}
		gone()

		// One that waits for changes.
		over := make(chan error, 2)
		ctx, cancel := context.WithCancel(t.Context())
		for _, id := range []uint64{4, 5} {
			go func() {
				var last error
				for _, err := range nodes[id].Watch(ctx, "") {
					last = err
				}
				over <- last
			}()
		}
		synctest.Wait()
		require.NoError(t, nodes[4].Close())
		require.ErrorIs(t, <-over, quorumlock.ErrClosed)
		cancel()
		require.ErrorIs(t, <-over, context.Canceled)
		gone()
	})
}

// A replica that was brought up by a snapshot tells its readers that they missed
// something, for nobody knows what it was.
func TestSnapshotIsMissedByReaders(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		before, err := nodes[2].Acquire(simtest.Soon(t), "before")
		require.NoError(t, err)
		events := watching(t, nodes[3], "")
		require.Equal(t, []string{fmt.Sprintf("snapshot  before=%d", before.Token()), "synced "}, texts(events))
		s.Pause(3, true)
		_, err = nodes[2].Acquire(simtest.Soon(t), "during")
		require.NoError(t, err)
		require.NoError(t, before.Release(simtest.Soon(t)))
		s.CatchUp(3)
		require.Equal(t, []string{"missed ", fmt.Sprintf("snapshot  during=%d", before.Token()+1), "synced "}, texts(events))
		_, err = nodes[2].Acquire(simtest.Soon(t), "after")
		require.NoError(t, err)
		require.Equal(t, []string{fmt.Sprintf("granted after %d", before.Token()+2)}, texts(events))
	})
}

// Each event says what it is about, and why.
func TestEventsSayWhy(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		events := watching(t, nodes[1], "")
		expect := func(want ...string) {
			t.Helper()
			require.Equal(t, want, texts(events))
		}
		expect("synced ")
		own, err := nodes[2].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		h, err := own.Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(2))
		require.NoError(t, err)
		info, err := nodes[2].Describe(simtest.Soon(t), "pool")
		require.NoError(t, err)
		require.NotZero(t, info.Holders[0].Hold)
		e := <-events
		require.Equal(t, quorumlock.Event{Kind: quorumlock.EventGranted, Name: "pool", Session: own.ID(), Hold: info.Holders[0].Hold, Owner: "owner-2", Token: h.Token(), Mode: quorumlock.ModeCounted, Slots: []int{0, 1}}, e)
		refused := inBackground(func() (*quorumlock.Hold, error) {
			return nodes[3].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(3))
		})
		require.NoError(t, nodes[4].Admin().Resize(simtest.Soon(t), "pool", 2))
		require.ErrorIs(t, (<-refused).err, quorumlock.ErrPermits)
		synctest.Wait()
		<-events
		e = <-events
		require.Equal(t, []any{quorumlock.EventResized, 2}, []any{e.Kind, e.Limit})
		expect("left pool: " + quorumlock.ErrPermits.Error())
		short, err := nodes[3].Acquire(simtest.Soon(t), "short", quorumlock.MaxHold(4*time.Second))
		require.NoError(t, err)
		tick, err := nodes[3].Acquire(simtest.Soon(t), "tick", quorumlock.MinHold(2*time.Second))
		require.NoError(t, err)
		require.NoError(t, tick.Release(simtest.Soon(t)))
		simtest.Elapse(5 * time.Second)
		expect("granted short "+short.Token().String(), "granted tick "+tick.Token().String(), "kept tick "+tick.Token().String(),
			"released tick "+tick.Token().String(), "lost short "+short.Token().String()+": "+quorumlock.ErrMaxHold.Error())
		require.NoError(t, own.Close(simtest.Soon(t)))
		expect("released pool " + h.Token().String())
		gone, err := nodes[5].Acquire(simtest.Soon(t), "gone")
		require.NoError(t, err)
		waiting := inBackground(func() (*quorumlock.Hold, error) { return nodes[5].Acquire(t.Context(), "gone") })
		s.Cut(5)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.ErrorIs(t, (<-waiting).err, quorumlock.ErrSessionExpired)
		expect("granted gone "+gone.Token().String(), "queued gone",
			"lost gone "+gone.Token().String()+": "+quorumlock.ErrSessionExpired.Error(), "left gone: "+quorumlock.ErrSessionExpired.Error())
		for k := range quorumlock.EventSettled + 3 {
			require.Equal(t, k == 0 || k > quorumlock.EventSettled, k.String() == "event?")
		}
	})
}

// Sessions tells who is alive, with how much, and when it was last renewed.
func TestSessions(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		opened := time.Now()
		a, err := nodes[2].OpenSession(simtest.Soon(t), quorumlock.Owner("a"), quorumlock.TTL(time.Minute))
		require.NoError(t, err)
		_, err = a.AcquireAll(simtest.Soon(t), []string{"x", "y"})
		require.NoError(t, err)
		_, err = a.Acquire(simtest.Soon(t), "plain")
		require.NoError(t, err)
		shared, err := a.Acquire(simtest.Soon(t), "doc", quorumlock.Shared(), quorumlock.MinHold(time.Hour))
		require.NoError(t, err)
		b, err := nodes[4].OpenSession(simtest.Soon(t), quorumlock.Owner("b"))
		require.NoError(t, err)
		waiting := inBackground(func() (*quorumlock.Hold, error) {
			return b.AcquireAll(testenv.Canceled(t, time.Hour), []string{"x", "z"})
		})
		simtest.Elapse(5 * time.Minute)
		check := func(want ...string) {
			t.Helper()
			infos, err := nodes[1].Sessions(simtest.Soon(t))
			require.NoError(t, err)
			var got []string
			for _, i := range infos {
				got = append(got, fmt.Sprintf("%s %s on %d: %d held, %d waits", i.ID, i.Owner, i.Replica, i.Holds, i.Waits))
				require.WithinDuration(t, time.Now(), i.RenewedAt, i.TTL/3)
				require.Equal(t, i.RenewedAt.Add(i.TTL-i.TTL/5), i.LeaseUntil)
				require.True(t, i.OpenedAt.Equal(opened), i.OpenedAt)
			}
			require.Equal(t, want, got)
		}
		check(a.ID().String()+" a on 2: 4 held, 0 waits", b.ID().String()+" b on 4: 0 held, 2 waits")
		require.NoError(t, shared.Release(simtest.Soon(t)))
		check(a.ID().String()+" a on 2: 3 held, 0 waits", b.ID().String()+" b on 4: 0 held, 2 waits")
		require.NoError(t, a.Close(simtest.Soon(t)))
		require.NoError(t, (<-waiting).err)
		check(b.ID().String() + " b on 4: 2 held, 0 waits")
	})
}
