package local_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What watchers know from the events is what List says, whenever nothing changes:
// for several watchers, begun at any moment, for all kinds of changes at once.
func TestWatchTellsAll(t *testing.T) {
	kinds := make(map[quorumlock.EventKind]int)
	all := testenv.Sized(t, 4, 1)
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
	var readers []*simtest.WatchReader
	watch := func() {
		r := &simtest.WatchReader{Picture: simtest.NewPicture([]string{"", "a", "b", "b1"}[rng.IntN(4)]), Slow: func() time.Duration { return 0 }}
		id := uint64(1 + rng.IntN(3))
		readers = append(readers, r)
		watchers.Go(func() { r.Run(ctx, nodes[id]) })
	}
	watch()
	for range testenv.Sized(t, 12, 4) {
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
			r.Look(func(p *simtest.Picture) {
				require.NoError(t, p.Err, "reader %d", i)
				require.True(t, p.Synced)
				require.Equal(t, simtest.ListedText(t, nodes[1], p.Prefix), p.Text(), "reader %d, of %q", i, p.Prefix)
			})
		}
	}
	cancel()
	watchers.Wait()
	for _, r := range readers {
		require.ErrorIs(t, r.Picture.Err, context.Canceled)
		for k, n := range r.Picture.Kinds {
			kinds[k] += n
		}
	}
	for _, n := range nodes {
		require.Zero(t, local.ProbeWatching(probe.Parts(n).Local.State, 0), "changes are kept only while somebody watches")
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
			simtest.UseHold(ctx, t, n, h, rng)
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

// A reader that falls behind is told so and gets a new snapshot, over and over if
// need be, and never a change out of order.
func TestSlowReaderIsToldThatItMissedSomething(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		r := &simtest.WatchReader{Picture: simtest.NewPicture("")}
		gate := make(chan struct{})
		r.Slow = func() time.Duration { <-gate; return 0 }
		ctx, cancel := context.WithCancel(t.Context())
		var done sync.WaitGroup
		done.Go(func() { r.Run(ctx, nodes[1]) })
		synctest.Wait()
		defer done.Wait()
		defer cancel()
		kept, err := nodes[2].Acquire(simtest.Soon(t), "kept")
		require.NoError(t, err)
		simtest.Churn(t, nodes[2], local.RetainedChanges/2+10)
		synctest.Wait()
		close(gate)
		synctest.Wait()
		r.Look(func(p *simtest.Picture) {
			require.NoError(t, p.Err)
			require.Equal(t, 1, p.Missed)
			require.True(t, p.Synced)
			require.Equal(t, simtest.ListedText(t, nodes[1], ""), p.Text())
			require.Contains(t, p.Text(), "kept")
		})
		// What fits is not missed.
		simtest.Churn(t, nodes[2], local.RetainedChanges/2-100)
		simtest.Elapse(time.Second) // a reader lets a stream of changes gather
		r.Look(func(p *simtest.Picture) {
			require.Equal(t, 1, p.Missed)
			require.GreaterOrEqual(t, p.Kinds[quorumlock.EventGranted], local.RetainedChanges/2-100)
		})
		require.NoError(t, kept.Release(simtest.Soon(t)))
		cancel()
		done.Wait()
		require.ErrorIs(t, r.Picture.Err, context.Canceled)
	})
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
				require.Zero(t, local.ProbeWatching(probe.Parts(n).Local.State, 0), id)
			}
		}
		for _, kind := range []quorumlock.EventKind{quorumlock.EventSnapshot, quorumlock.EventSynced} {
			for e, err := range nodes[1].Watch(t.Context(), "") {
				require.NoError(t, err)
				require.True(t, local.ProbeWatching(probe.Parts(nodes[1]).Local.State, 0).Retains)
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
		events := simtest.Watching(t, nodes[3], "")
		require.Equal(t, []string{fmt.Sprintf("snapshot  before=%d", before.Token()), "synced "}, simtest.EventTexts(events))
		s.Pause(3, true)
		_, err = nodes[2].Acquire(simtest.Soon(t), "during")
		require.NoError(t, err)
		require.NoError(t, before.Release(simtest.Soon(t)))
		s.CatchUp(3)
		require.Equal(t, []string{"missed ", fmt.Sprintf("snapshot  during=%d", before.Token()+1), "synced "}, simtest.EventTexts(events))
		_, err = nodes[2].Acquire(simtest.Soon(t), "after")
		require.NoError(t, err)
		require.Equal(t, []string{fmt.Sprintf("granted after %d", before.Token()+2)}, simtest.EventTexts(events))
	})
}

// Each event says what it is about, and why.
func TestEventsSayWhy(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		events := simtest.Watching(t, nodes[1], "")
		expect := func(want ...string) {
			t.Helper()
			require.Equal(t, want, simtest.EventTexts(events))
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
		refused := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[3].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(3))
		})
		require.NoError(t, nodes[4].Admin().Resize(simtest.Soon(t), "pool", 2))
		require.ErrorIs(t, (<-refused).Err, quorumlock.ErrPermits)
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
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[5].Acquire(t.Context(), "gone") })
		s.Cut(5)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.ErrorIs(t, (<-waiting).Err, quorumlock.ErrSessionExpired)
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
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return b.AcquireAll(testenv.Within(t, time.Hour), []string{"x", "z"})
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
		require.NoError(t, (<-waiting).Err)
		check(b.ID().String() + " b on 4: 2 held, 0 waits")
	})
}

// What clients know from a watch is what List says whenever nothing changes, although their links are cut again and again, and
// the next replica lags behind.
func TestClientWatchTellsAll(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		seed := testenv.Seed(t)
		rng := rand.New(rand.NewPCG(seed, 5))
		ctx, cancel := context.WithCancel(t.Context())
		var watchers, calls sync.WaitGroup
		var readers []*simtest.WatchReader
		for i := range 6 {
			c := client()
			r := &simtest.WatchReader{Picture: simtest.NewPicture([]string{"", "a", "b1"}[i%3]), Slow: func() time.Duration { return 0 }}
			readers = append(readers, r)
			watchers.Go(func() { r.Run(ctx, c) })
		}
		for range testenv.Sized(t, 4, 2) {
			stop, end := context.WithCancel(ctx)
			for id := range l.Nodes {
				own := rand.New(rand.NewPCG(seed, rng.Uint64()))
				calls.Go(func() { doAll(stop, t, l.Nodes[id], own) })
			}
			for range 5 {
				simtest.Elapse(time.Duration(rng.IntN(1000)) * time.Millisecond)
				to := uint64(1 + rng.IntN(5))
				s.Pause(to, true)
				l.Cut(to)
				simtest.Elapse(time.Duration(rng.IntN(400)) * time.Millisecond)
				s.Pause(to, false)
			}
			end()
			calls.Wait()
			simtest.Elapse(time.Minute) // MinHold and MaxHold end
			synctest.Wait()
			for i, r := range readers {
				r.Look(func(p *simtest.Picture) {
					require.NoError(t, p.Err, "reader %d", i)
					require.True(t, p.Synced)
					require.Equal(t, simtest.ListedText(t, l.Nodes[1], p.Prefix), p.Text(), "reader %d, of %q", i, p.Prefix)
				})
			}
		}
		cancel()
		watchers.Wait()
		for _, r := range readers {
			require.ErrorIs(t, r.Picture.Err, context.Canceled)
			require.NotZero(t, r.Picture.Missed)
			require.NotZero(t, r.Picture.Kinds[quorumlock.EventLost]+r.Picture.Kinds[quorumlock.EventReleased])
		}
		synctest.Wait()
		for id, n := range l.Nodes {
			require.Zero(t, local.ProbeWatching(probe.Parts(n).Local.State, 0).Watchers, "replica %d still watches", id)
		}
	})
}
