package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A lineage is a client and those that resume it, each with links of its own.
type lineage struct {
	l  *simtest.Links
	o  quorumlock.Options
	id *link.Identity

	mu  sync.Mutex
	all []*quorumlock.Node
	way *lab.Route // of the last one
}

func newLineage(l *simtest.Links, o quorumlock.Options, secret byte) *lineage {
	return &lineage{l: l, o: o, id: &link.Identity{Secret: slices.Repeat([]byte{secret}, 32)}}
}

// over resumes the client over links of the caller's, who closes it.
func (x *lineage) over(ctx context.Context, dial link.Dial) (*quorumlock.Node, error) {
	return simtest.ConnectClient(ctx, x.o, link.Route{Dial: dial, Identity: x.id})
}

// next resumes the client, and returns how long that took.
func (x *lineage) next(ctx context.Context) (*quorumlock.Node, time.Duration, error) {
	way, begun := x.l.NewRoute(1, 2, 3, 4, 5), time.Now()
	n, err := x.over(ctx, way.Dial)
	if err != nil {
		return nil, 0, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.all, x.way = append(x.all, n), way
	return n, time.Since(begun), nil
}

func (x *lineage) must(t *testing.T) (*quorumlock.Node, time.Duration) {
	t.Helper()
	n, took, err := x.next(simtest.Soon(t))
	require.NoError(t, err)
	return n, took
}

func (x *lineage) last() *quorumlock.Node {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.all[len(x.all)-1]
}

func (x *lineage) close(t *testing.T) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, n := range x.all {
		require.NoError(t, n.Close())
	}
}

func inSimWithLineage(t *testing.T, groups int, test func(t *testing.T, s *simtest.Sim, l *simtest.Links, x *lineage)) {
	simtest.RunWithClientsOf(t, groups, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		x := newLineage(l, quorumlock.Options{}, 1)
		defer x.close(t)
		test(t, s, l, x)
	})
}

// byName returns what a client has taken over.
func byName(n *quorumlock.Node) map[string]*quorumlock.Hold {
	all := make(map[string]*quorumlock.Hold)
	for _, h := range n.Resumed() {
		for _, name := range h.Names() {
			all[name] = h
		}
	}
	return all
}

// A process that died is resumed: its holds go on with their tokens, its waits are over.
func TestResumedClient(t *testing.T) {
	for _, groups := range []int{1, 3} {
		inSimWithLineage(t, groups, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
			ctx := simtest.Soon(t)
			x.o.Quotas = []quorumlock.Quota{{Holds: 100}, {Prefix: "p", Holds: 3, PerSession: true}}
			a, took := x.must(t)
			require.Less(t, took, time.Second, "there was nobody before")
			require.Empty(t, a.Resumed())
			busy, err := l.Nodes[1].Acquire(ctx, "busy")
			require.NoError(t, err)
			job, err := a.Acquire(ctx, "job", quorumlock.LockDelay(time.Minute), quorumlock.Value("v"))
			require.NoError(t, err)
			own, err := a.OpenSession(ctx, quorumlock.TTL(5*time.Second), quorumlock.Owner("worker"))
			require.NoError(t, err)
			pool, err := own.Acquire(ctx, "pool", quorumlock.Limit(5), quorumlock.Permits(2))
			require.NoError(t, err)
			both, err := own.AcquireAll(ctx, []string{"x", "y"})
			require.NoError(t, err)
			plain, err := own.Acquire(ctx, "plain", quorumlock.Linger(time.Minute))
			require.NoError(t, err)
			reader, err := own.Acquire(ctx, "read", quorumlock.Shared())
			require.NoError(t, err)
			_, err = own.Acquire(ctx, "limited", quorumlock.MaxHold(time.Hour))
			require.NoError(t, err)
			freed, err := own.Acquire(ctx, "freed", quorumlock.Linger(time.Minute))
			require.NoError(t, err)
			require.NoError(t, freed.Release(ctx))
			empty, err := a.OpenSession(ctx)
			require.NoError(t, err)
			waits := make(chan error)
			go func() {
				_, err := a.Acquire(ctx, "busy")
				waits <- err
			}()
			testenv.Eventually(t, "it waits", func() bool { return waiting(t, l.Nodes[1], "busy") == 1 })
			require.NoError(t, a.Close())
			require.ErrorIs(t, <-waits, quorumlock.ErrClosed)

			b, took := x.must(t)
			require.GreaterOrEqual(t, took, sessions.Lease(quorumlock.DefaultSessionTTL))
			require.Less(t, took, quorumlock.DefaultSessionTTL+time.Second)
			got := byName(b)
			require.Len(t, got, 6)
			require.Empty(t, probe.Miscounted(b))
			for name, was := range map[string]*quorumlock.Hold{"job": job, "pool": pool, "x": both, "y": both, "plain": plain, "read": reader} {
				require.NoError(t, got[name].Err())
				if name == "read" {
					require.Equal(t, was.Token(), got[name].Token())
				} else {
					require.Greater(t, got[name].TokenFor(name), was.TokenFor(name), name)
				}
				require.Equal(t, was.Session().ID(), got[name].Session().ID())
				require.Equal(t, was.Session().Owner(), got[name].Session().Owner())
				require.Equal(t, was.Mode(), got[name].Mode())
				require.NoError(t, got[name].Validate(ctx))
			}
			require.Equal(t, []int{0, 1}, got["pool"].Slots())
			require.Zero(t, waiting(t, b, "busy"))
			testenv.Eventually(t, "what nobody uses is closed", func() bool {
				all, err := b.Sessions(ctx)
				require.NoError(t, err)
				return !slices.ContainsFunc(all, func(s quorumlock.SessionInfo) bool { return s.ID == empty.ID() })
			})
			limited, err := l.Nodes[2].Acquire(testenv.Within(t, 2*time.Second), "limited") // its release may be under way
			require.NoError(t, err, "nobody knew how much of its MaxHold was left")
			require.NoError(t, limited.Release(ctx))

			// From here on it is a client as any other.
			simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
			_, err = l.Nodes[3].TryAcquire(ctx, "job")
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.NoError(t, got["job"].SetValue(ctx, "w"))
			next, err := b.Acquire(ctx, "own")
			require.NoError(t, err)
			for _, h := range append(b.Resumed(), next) {
				require.NoError(t, h.Release(ctx))
			}
			again, err := l.Nodes[3].TryAcquire(ctx, "job")
			require.NoError(t, err)
			require.Greater(t, again.Token(), got["job"].Token())
			require.NoError(t, errors.Join(again.Release(ctx), busy.Release(ctx)))
			require.Empty(t, probe.Miscounted(b))
			require.NoError(t, b.Shutdown(ctx))
			simtest.Settled(t, l.Nodes)
		})
	}
}

func waiting(t *testing.T, n *quorumlock.Node, name string) int {
	info, err := n.Describe(simtest.Soon(t), name)
	require.NoError(t, err)
	return len(info.Waiters)
}

// The former process lives, is cut off, and relies on its lock for as long as it may. Whoever resumes it is told of the
// lock after that.
func TestResumeWaitsForTheFormerProcess(t *testing.T) {
	inSimWithLineage(t, 1, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
		a, _ := x.must(t)
		h, err := a.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		lost := make(chan time.Time, 1)
		go func() {
			<-h.Done()
			lost <- time.Now()
		}()
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		x.way.SetReachable()
		x.way.SetPaused(true) // it may still be told what it was to be told before
		begun := time.Now()
		b, _ := x.must(t)
		taken := time.Now()
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
		at := <-lost
		require.Less(t, at, taken)
		require.Greater(t, at.Sub(begun), quorumlock.DefaultSessionTTL/4, "it relied on the lock meanwhile")
		require.Len(t, b.Resumed(), 1)
		require.NoError(t, b.Resumed()[0].Err())
		require.Same(t, b.Resumed()[0], b.Resumed()[0], "one hold has one handle")
	})
}

// The fast tier reports why the node has ended, and not only that its connection to a slot has.
func TestFastCallOfATakenOverClient(t *testing.T) {
	inSimWithLineage(t, 1, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, x *lineage) {
		ctx := simtest.Soon(t)
		a, _ := x.must(t)
		_, err := a.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		waited := make(chan error, 1)
		go func() { _, err := a.Acquire(ctx, "fast/job"); waited <- err }()
		testenv.Eventually(t, "the second call waits", func() bool {
			info, err := a.Describe(ctx, "fast/job")
			return err == nil && len(info.Waiters) == 1
		})
		x.must(t)
		require.ErrorIs(t, <-waited, quorumlock.ErrTakenOver)
		_, err = a.Acquire(ctx, "fast/job")
		require.ErrorIs(t, err, quorumlock.ErrTakenOver)
	})
}

// A process that is linked learns at once that it was resumed elsewhere, and can do nothing from then on. The lock is nobody
// else's at any moment, also if the one that resumes gives up while it waits, or releases the lock at once.
func TestTakenOverClient(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
		ctx := simtest.Soon(t)
		a, _ := x.must(t)
		h, err := a.Acquire(ctx, "job")
		require.NoError(t, err)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _, err = x.next(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, fmt.Sprintf("rely on its locks for %v: give ctx more time", sessions.Lease(quorumlock.DefaultSessionTTL)))
		testenv.Eventually(t, "it was told", func() bool { return probe.Err(a) != nil })
		require.ErrorIs(t, probe.Err(a), quorumlock.ErrTakenOver)
		require.ErrorIs(t, h.Err(), quorumlock.ErrTakenOver)
		_, err = a.Acquire(ctx, "other")
		require.ErrorIs(t, err, quorumlock.ErrTakenOver)
		require.False(t, quorumlock.Retryable(err))
		_, err = l.Nodes[1].TryAcquire(ctx, "job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		b, took := x.must(t)
		require.GreaterOrEqual(t, took, sessions.Lease(quorumlock.DefaultSessionTTL), "the second has not waited for the first")
		require.Greater(t, byName(b)["job"].Token(), h.Token())
		require.NoError(t, b.Resumed()[0].Release(ctx))
		other, err := l.Nodes[1].TryAcquire(ctx, "job")
		require.NoError(t, err)
		require.NoError(t, other.Release(ctx))
	})
}

// A resumed session may have served a remote holder, so its lock delays apply after Shutdown. That must not cost
// another hold its MinHold.
func TestShutdownOfAResumedClientKeepsMinHold(t *testing.T) {
	minHold, delay := quorumlock.MinHold(time.Hour), quorumlock.LockDelay(time.Hour)
	for name, holds := range map[string]map[string][]quorumlock.AcquireOption{
		"alone":          {"min": {minHold}},
		"beside a delay": {"min": {minHold}, "delay": {delay}},
	} {
		t.Run(name, func(t *testing.T) {
			inSimWithLineage(t, 1, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
				ctx := simtest.Soon(t)
				n, _ := x.must(t)
				for name, opts := range holds {
					_, err := n.Acquire(ctx, name, opts...)
					require.NoError(t, err)
				}
				require.NoError(t, n.Detach(ctx))
				n, _ = x.must(t)
				require.Len(t, n.Resumed(), len(holds))
				require.NoError(t, n.Shutdown(ctx))
				for name := range holds {
					_, err := l.Nodes[1].TryAcquire(ctx, name)
					require.ErrorIs(t, err, quorumlock.ErrHeld, name)
				}
			})
		})
	}
}

// A hold is handed to another process at once.
func TestDetach(t *testing.T) {
	for _, groups := range []int{1, 3} {
		inSimWithLineage(t, groups, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
			ctx := simtest.Soon(t)
			for i := range 3 {
				n, took := x.must(t)
				require.Less(t, took, time.Second)
				if i == 0 {
					_, err := n.Acquire(ctx, "job")
					require.NoError(t, err)
				}
				h, err := n.Acquire(ctx, fmt.Sprint("more ", i))
				require.NoError(t, err)
				freed, err := n.Acquire(ctx, "freed")
				require.NoError(t, err)
				go func() { _ = freed.Release(ctx) }()
				require.Len(t, n.Resumed(), i+min(i, 1))
				simtest.Elapse(quorumlock.DefaultSessionTTL)
				require.NoError(t, n.Detach(ctx))
				require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
				simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
				_, err = l.Nodes[1].TryAcquire(ctx, "job")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
			}
			n, _ := x.must(t)
			require.Len(t, n.Resumed(), 4)
			require.NoError(t, n.Detach(ctx))
			simtest.Elapse(quorumlock.DefaultSessionTTL)
			for info, err := range l.Nodes[1].List(ctx, "") { // nobody came
				require.NoError(t, err)
				require.Empty(t, info)
			}
			n, _ = x.must(t)
			require.Empty(t, n.Resumed())
			simtest.GoesOn(t, map[uint64]*quorumlock.Node{1: n})
		})
	}
}

// The next process gets the locks at once, so Detach must not hand over a lock whose holder still works.
func TestDetachWaitsForAHoldInUse(t *testing.T) {
	inSimWithLineage(t, 1, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, x *lineage) {
		n, _ := x.must(t)
		h := simtest.Acquired(t, n, "job")
		_, _ = h.Context(t.Context())
		time.AfterFunc(3*time.Second, func() { _ = h.Release(t.Context()) })
		start := time.Now()
		require.NoError(t, n.Detach(simtest.Soon(t)))
		require.GreaterOrEqual(t, time.Since(start), 3*time.Second)

		n, took := x.must(t)
		require.Less(t, took, time.Second)
		require.Len(t, n.Resumed(), 1)
		_, _ = n.Resumed()[0].Context(t.Context())
		require.ErrorIs(t, n.Detach(simtest.Soon(t)), context.DeadlineExceeded)

		n, took = x.must(t)
		require.GreaterOrEqual(t, took, sessions.Lease(quorumlock.DefaultSessionTTL), "the work may go on, as after a crash")
		require.Len(t, n.Resumed(), 1)
	})
}

// answerlessStream ends in place of the first answer.
type answerlessStream struct{ link.Stream }

func (s answerlessStream) Receive() ([]byte, error) {
	frame, err := s.Stream.Receive()
	if err == nil && frame[0] == protocol.FrameResponse {
		return nil, io.ErrUnexpectedEOF
	}
	return frame, err
}

// The next link is refused because of the incarnation that Detach itself has begun.
func TestDetachWithLostAnswerIsNoTakeover(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
		ctx, way := simtest.Soon(t), l.NewRoute(1, 2, 3, 4, 5)
		n, err := x.over(ctx, func(ctx context.Context) (link.Stream, error) {
			s, err := way.Dial(ctx)
			return answerlessStream{s}, err
		})
		require.NoError(t, err)
		simtest.Acquired(t, n, "job")
		require.NoError(t, n.Detach(ctx))
		require.ErrorIs(t, n.Status().Err, quorumlock.ErrClosed)
		_, err = n.Acquire(ctx, "fast/job")
		require.ErrorIs(t, err, quorumlock.ErrClosed)

		next, took := x.must(t)
		require.Less(t, took, time.Second)
		require.Len(t, next.Resumed(), 1)
	})
}

// A renewal in one group says nothing of the locks in another. So nobody is given what no renewal of his own has reached, not
// even what the former process has left behind cleanly.
func TestResumedIsRenewedInAllGroups(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, x *lineage) {
		a, _ := x.must(t)
		s, err := a.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		names := []string{"a", "b", "c", "d", "e", "f"}
		for _, name := range names {
			_, err := s.Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
		}
		for silent := range probe.Options(a).Groups {
			require.NoError(t, x.last().Detach(simtest.Soon(t)))
			short, cancel := context.WithTimeout(simtest.Soon(t), time.Second)
			way := x.l.NewRoute(1, 2, 3, 4, 5)
			_, err := x.over(short, func(ctx context.Context) (link.Stream, error) {
				s, err := way.Dial(ctx)
				return deaf{s, byte(silent)}, err
			})
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded, "group %d has renewed nothing", silent)
			b, _ := x.must(t)
			require.Len(t, b.Resumed(), len(names))
		}
	})
}

// The first link ends before the client is shown anything, and its renewals pass in all groups but the last. The next link shows one group after the
// other, and that the renewals were applied. What is in the last group is not the client's own yet.
func TestResumedOverASecondLink(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, x *lineage) {
		a, _ := x.must(t)
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			_, err := a.Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
		}
		require.NoError(t, a.Detach(simtest.Soon(t)))
		short, cancel := context.WithTimeout(simtest.Soon(t), 4*time.Second)
		defer cancel()
		way, linked := x.l.NewRoute(1, 2, 3, 4, 5), 0
		b, err := x.over(short, func(ctx context.Context) (link.Stream, error) {
			s, err := way.Dial(ctx)
			linked++
			isFirst := linked == 1
			return simtest.Overheard{Stream: deaf{s, 2}, Tell: func(frame []byte) {
				if isFirst && frame[0] == protocol.FrameLeader {
					simtest.Elapse(time.Second)
					s.Close()
				}
			}}, err
		})
		if err == nil {
			require.NoError(t, b.Close())
		}
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Greater(t, linked, 1)
		c, _ := x.must(t)
		require.Len(t, c.Resumed(), 6)
	})
}

// deaf loses what a client says in one group.
type deaf struct {
	link.Stream
	group byte
}

func (d deaf) Send(frame []byte) error {
	if frame[0] == protocol.FrameEntry && frame[1] == d.group {
		return nil
	}
	return d.Stream.Send(frame)
}

// Several processes resume one client at the same time. One of them has its lock, and the others are told.
func TestResumedByManyAtOnce(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, x *lineage) {
		a, _ := x.must(t)
		names := []string{"a", "b", "c", "d", "e", "f"}
		for _, name := range names {
			_, err := a.Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
		}
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				_, _, err := x.next(simtest.Soon(t))
				if err != nil {
					require.ErrorIs(t, err, quorumlock.ErrTakenOver)
				}
			})
		}
		all.Wait()
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		alive := slices.DeleteFunc(slices.Clone(x.all), func(n *quorumlock.Node) bool { return probe.Err(n) != nil })
		require.Len(t, alive, 1)
		require.Len(t, alive[0].Resumed(), len(names))
		for _, h := range alive[0].Resumed() {
			require.NoError(t, h.Validate(simtest.Soon(t)))
		}
	})
}

// A process gives up while it connects. Whatever its replica does for it until it notices, the next process has the client.
func TestResumedAfterOneThatGaveUp(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, s *simtest.Sim, _ *simtest.Links, x *lineage) {
		s.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{Delay: 50 * time.Millisecond} })
		for range 20 {
			short, cancel := context.WithTimeout(simtest.Soon(t), 10*time.Millisecond)
			if n, _, err := x.next(short); err == nil {
				require.NoError(t, n.Close())
			}
			cancel()
			n, _ := x.must(t)
			simtest.Elapse(time.Second)
			require.NoError(t, probe.Err(n))
			require.NoError(t, n.Close())
		}
	})
}

// The cluster has forgotten the client: it begins with nothing. One that was cut off for that long does not take over from
// whoever has begun meanwhile.
func TestResumeOfAForgottenClient(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, x *lineage) {
		a, _ := x.must(t)
		_, err := a.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		x.way.SetReachable()
		x.way.Cut()
		way := x.way
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		b, took := x.must(t)
		require.Less(t, took, time.Second)
		require.Empty(t, b.Resumed())
		h, err := b.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		way.SetReachable(1, 2, 3, 4, 5)
		testenv.Eventually(t, "it was told", func() bool { return probe.Err(a) != nil })
		require.ErrorIs(t, probe.Err(a), quorumlock.ErrTakenOver)
		require.NoError(t, h.Validate(simtest.Soon(t)))

		// Nobody has begun meanwhile.
		x.way.SetReachable()
		x.way.Cut()
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		x.way.SetReachable(1, 2, 3, 4, 5)
		simtest.GoesOn(t, map[uint64]*quorumlock.Node{1: b})
		_, err = b.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, b.Close())
		c, _ := x.must(t)
		require.Len(t, c.Resumed(), 1)
	})
}

// The cluster has expired a client that two live processes have used. It cannot tell which was later, so the first to
// return keeps the identity.
func TestFirstToReturnKeepsAnExpiredIdentity(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, x *lineage) {
		isolateLast := func() *lab.Route {
			x.way.SetReachable()
			x.way.Cut()
			return x.way
		}
		earlier, _ := x.must(t)
		earlierRoute := isolateLast()
		later, _ := x.must(t)
		laterHold := simtest.Acquired(t, later, "job")
		laterRoute := isolateLast()
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		require.Error(t, laterHold.Err())

		earlierRoute.SetReachable(1, 2, 3, 4, 5)
		simtest.GoesOn(t, map[uint64]*quorumlock.Node{1: earlier})
		hold := simtest.Acquired(t, earlier, "job")
		require.Greater(t, hold.Token(), laterHold.Token())

		laterRoute.SetReachable(1, 2, 3, 4, 5)
		testenv.Eventually(t, "the later process has ended", func() bool { return probe.Err(later) != nil })
		require.ErrorIs(t, probe.Err(later), quorumlock.ErrTakenOver)
		require.NoError(t, hold.Validate(simtest.Soon(t)))
	})
}
