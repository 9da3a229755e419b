package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/sessions"
)

// A lineage is a client and those that resume it, each with links of its own.
type lineage struct {
	l  *links
	o  Options
	id *link.Identity

	mu  sync.Mutex
	all []*Node
	way *lab.Way // of the last one
}

func newLineage(l *links, o Options, secret byte) *lineage {
	return &lineage{l: l, o: o, id: &link.Identity{Secret: slices.Repeat([]byte{secret}, 32)}}
}

// over resumes the client over links of the caller's, who closes it.
func (x *lineage) over(ctx context.Context, dial link.Dial) (*Node, error) {
	return connectSimClient(ctx, x.o, link.Route{Dial: dial, Identity: x.id})
}

// next resumes the client, and returns how long that took.
func (x *lineage) next(ctx context.Context) (*Node, time.Duration, error) {
	way, begun := x.l.NewWay(1, 2, 3, 4, 5), time.Now()
	n, err := x.over(ctx, way.Dial)
	if err != nil {
		return nil, 0, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.all, x.way = append(x.all, n), way
	return n, time.Since(begun), nil
}

func (x *lineage) must(t *testing.T) (*Node, time.Duration) {
	t.Helper()
	n, took, err := x.next(soon(t))
	require.NoError(t, err)
	return n, took
}

func (x *lineage) last() *Node {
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

func inSimWithLineage(t *testing.T, groups int, test func(t *testing.T, s *sim, l *links, x *lineage)) {
	inSimWithClientsOf(t, groups, func(t *testing.T, s *sim, l *links, _ func() *Node) {
		awaitFeatureLevel(t, l.nodes, XResumeLevel)
		x := newLineage(l, Options{}, 1)
		defer x.close(t)
		test(t, s, l, x)
	})
}

// byName returns what a client has taken over.
func byName(n *Node) map[string]*Hold {
	all := make(map[string]*Hold)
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
		inSimWithLineage(t, groups, func(t *testing.T, _ *sim, l *links, x *lineage) {
			ctx := soon(t)
			x.o.Quotas = []Quota{{Holds: 100}, {Prefix: "p", Holds: 3, PerSession: true}}
			a, took := x.must(t)
			require.Less(t, took, time.Second, "there was nobody before")
			require.Empty(t, a.Resumed())
			busy, err := l.nodes[1].Acquire(ctx, "busy")
			require.NoError(t, err)
			job, err := a.Acquire(ctx, "job", LockDelay(time.Minute), Value("v"))
			require.NoError(t, err)
			own, err := a.OpenSession(ctx, TTL(5*time.Second), Owner("worker"))
			require.NoError(t, err)
			pool, err := own.Acquire(ctx, "pool", Limit(5), Permits(2))
			require.NoError(t, err)
			both, err := own.AcquireAll(ctx, []string{"x", "y"})
			require.NoError(t, err)
			plain, err := own.Acquire(ctx, "plain", Linger(time.Minute))
			require.NoError(t, err)
			reader, err := own.Acquire(ctx, "read", Shared())
			require.NoError(t, err)
			_, err = own.Acquire(ctx, "limited", MaxHold(time.Hour))
			require.NoError(t, err)
			freed, err := own.Acquire(ctx, "freed", Linger(time.Minute))
			require.NoError(t, err)
			require.NoError(t, freed.Release(ctx))
			empty, err := a.OpenSession(ctx)
			require.NoError(t, err)
			waits := make(chan error)
			go func() {
				_, err := a.Acquire(ctx, "busy")
				waits <- err
			}()
			eventually(t, "it waits", func() bool { return waiting(t, l.nodes[1], "busy") == 1 })
			require.NoError(t, a.Close())
			require.ErrorIs(t, <-waits, ErrClosed)

			b, took := x.must(t)
			require.GreaterOrEqual(t, took, sessions.Lease(DefaultSessionTTL))
			require.Less(t, took, DefaultSessionTTL+time.Second)
			got := byName(b)
			require.Len(t, got, 6)
			require.Empty(t, XMiscounted(b))
			for name, was := range map[string]*Hold{"job": job, "pool": pool, "x": both, "y": both, "plain": plain, "read": reader} {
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
			eventually(t, "what nobody uses is closed", func() bool {
				all, err := b.Sessions(ctx)
				require.NoError(t, err)
				return !slices.ContainsFunc(all, func(s SessionInfo) bool { return s.ID == empty.ID() })
			})
			limited, err := l.nodes[2].Acquire(canceled(t, 2*time.Second), "limited") // its release may be under way
			require.NoError(t, err, "nobody knew how much of its MaxHold was left")
			require.NoError(t, limited.Release(ctx))

			// From here on it is a client as any other.
			elapse(2 * DefaultSessionTTL)
			_, err = l.nodes[3].TryAcquire(ctx, "job")
			require.ErrorIs(t, err, ErrHeld)
			require.NoError(t, got["job"].SetValue(ctx, "w"))
			next, err := b.Acquire(ctx, "own")
			require.NoError(t, err)
			for _, h := range append(b.Resumed(), next) {
				require.NoError(t, h.Release(ctx))
			}
			again, err := l.nodes[3].TryAcquire(ctx, "job")
			require.NoError(t, err)
			require.Greater(t, again.Token(), got["job"].Token())
			require.NoError(t, errors.Join(again.Release(ctx), busy.Release(ctx)))
			require.Empty(t, XMiscounted(b))
			require.NoError(t, b.Shutdown(ctx))
			settled(t, l.nodes)
		})
	}
}

func waiting(t *testing.T, n *Node, name string) int {
	info, err := n.Describe(soon(t), name)
	require.NoError(t, err)
	return len(info.Waiters)
}

// The former process lives, is cut off, and relies on its lock for as long as it may. Whoever resumes it is told of the
// lock after that.
func TestResumeWaitsForTheFormerProcess(t *testing.T) {
	inSimWithLineage(t, 1, func(t *testing.T, _ *sim, l *links, x *lineage) {
		a, _ := x.must(t)
		h, err := a.Acquire(soon(t), "job")
		require.NoError(t, err)
		lost := make(chan time.Time, 1)
		go func() {
			<-h.Done()
			lost <- time.Now()
		}()
		elapse(DefaultSessionTTL)
		x.way.Reach()
		x.way.Hold(true) // it may still be told what it was to be told before
		begun := time.Now()
		b, _ := x.must(t)
		taken := time.Now()
		require.ErrorIs(t, h.Err(), ErrLost)
		at := <-lost
		require.Less(t, at, taken)
		require.Greater(t, at.Sub(begun), DefaultSessionTTL/4, "it relied on the lock meanwhile")
		require.Len(t, b.Resumed(), 1)
		require.NoError(t, b.Resumed()[0].Err())
	})
}

// A process that is linked learns at once that it was resumed elsewhere, and can do nothing from then on. The lock is nobody
// else's at any moment, also if the one that resumes gives up while it waits, or releases the lock at once.
func TestTakenOverClient(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *sim, l *links, x *lineage) {
		ctx := soon(t)
		a, _ := x.must(t)
		h, err := a.Acquire(ctx, "job")
		require.NoError(t, err)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _, err = x.next(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, fmt.Sprintf("rely on its locks for %v: give ctx more time", sessions.Lease(DefaultSessionTTL)))
		eventually(t, "it was told", func() bool { return XErr(a) != nil })
		require.ErrorIs(t, XErr(a), ErrTakenOver)
		require.ErrorIs(t, h.Err(), ErrTakenOver)
		_, err = a.Acquire(ctx, "other")
		require.ErrorIs(t, err, ErrTakenOver)
		require.False(t, Retryable(err))
		_, err = l.nodes[1].TryAcquire(ctx, "job")
		require.ErrorIs(t, err, ErrHeld)
		b, took := x.must(t)
		require.GreaterOrEqual(t, took, sessions.Lease(DefaultSessionTTL), "the second has not waited for the first")
		require.Greater(t, byName(b)["job"].Token(), h.Token())
		require.NoError(t, b.Resumed()[0].Release(ctx))
		other, err := l.nodes[1].TryAcquire(ctx, "job")
		require.NoError(t, err)
		require.NoError(t, other.Release(ctx))
	})
}

// A hold is handed to another process at once.
func TestDetach(t *testing.T) {
	for _, groups := range []int{1, 3} {
		inSimWithLineage(t, groups, func(t *testing.T, _ *sim, l *links, x *lineage) {
			ctx := soon(t)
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
				elapse(DefaultSessionTTL)
				require.NoError(t, n.Detach(ctx))
				require.ErrorIs(t, h.Err(), ErrLost)
				elapse(DefaultSessionTTL / 2)
				_, err = l.nodes[1].TryAcquire(ctx, "job")
				require.ErrorIs(t, err, ErrHeld)
			}
			n, _ := x.must(t)
			require.Len(t, n.Resumed(), 4)
			require.NoError(t, n.Detach(ctx))
			elapse(DefaultSessionTTL)
			for info, err := range l.nodes[1].List(ctx, "") { // nobody came
				require.NoError(t, err)
				require.Empty(t, info)
			}
			n, _ = x.must(t)
			require.Empty(t, n.Resumed())
			goesOn(t, map[uint64]*Node{1: n})
		})
	}
}

// A renewal in one group says nothing of the locks in another. So nobody is given what no renewal of his own has reached, not
// even what the former process has left behind cleanly.
func TestResumedIsRenewedInAllGroups(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *sim, _ *links, x *lineage) {
		a, _ := x.must(t)
		s, err := a.OpenSession(soon(t))
		require.NoError(t, err)
		names := []string{"a", "b", "c", "d", "e", "f"}
		for _, name := range names {
			_, err := s.Acquire(soon(t), name)
			require.NoError(t, err)
		}
		for silent := range XOptions(a).Groups {
			require.NoError(t, x.last().Detach(soon(t)))
			short, cancel := context.WithTimeout(soon(t), time.Second)
			way := x.l.NewWay(1, 2, 3, 4, 5)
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
	inSimWithLineage(t, 3, func(t *testing.T, _ *sim, _ *links, x *lineage) {
		a, _ := x.must(t)
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			_, err := a.Acquire(soon(t), name)
			require.NoError(t, err)
		}
		require.NoError(t, a.Detach(soon(t)))
		short, cancel := context.WithTimeout(soon(t), 4*time.Second)
		defer cancel()
		way, linked := x.l.NewWay(1, 2, 3, 4, 5), 0
		b, err := x.over(short, func(ctx context.Context) (link.Stream, error) {
			s, err := way.Dial(ctx)
			linked++
			isFirst := linked == 1
			return overheard{deaf{s, 2}, func(frame []byte) {
				if isFirst && frame[0] == XFrameLeader {
					elapse(time.Second)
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
	if frame[0] == XFrameEntry && frame[1] == d.group {
		return nil
	}
	return d.Stream.Send(frame)
}

// Several processes resume one client at the same time. One of them has its lock, and the others are told.
func TestResumedByManyAtOnce(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *sim, _ *links, x *lineage) {
		a, _ := x.must(t)
		names := []string{"a", "b", "c", "d", "e", "f"}
		for _, name := range names {
			_, err := a.Acquire(soon(t), name)
			require.NoError(t, err)
		}
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() {
				_, _, err := x.next(soon(t))
				if err != nil {
					require.ErrorIs(t, err, ErrTakenOver)
				}
			})
		}
		all.Wait()
		elapse(DefaultSessionTTL)
		alive := slices.DeleteFunc(slices.Clone(x.all), func(n *Node) bool { return XErr(n) != nil })
		require.Len(t, alive, 1)
		require.Len(t, alive[0].Resumed(), len(names))
		for _, h := range alive[0].Resumed() {
			require.NoError(t, h.Validate(soon(t)))
		}
	})
}

// A process gives up while it connects. Whatever its replica does for it until it notices, the next process has the client.
func TestResumedAfterOneThatGaveUp(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, s *sim, _ *links, x *lineage) {
		s.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{Delay: 50 * time.Millisecond} })
		for range 20 {
			short, cancel := context.WithTimeout(soon(t), 10*time.Millisecond)
			if n, _, err := x.next(short); err == nil {
				require.NoError(t, n.Close())
			}
			cancel()
			n, _ := x.must(t)
			elapse(time.Second)
			require.NoError(t, XErr(n))
			require.NoError(t, n.Close())
		}
	})
}

// The cluster has forgotten the client: it begins with nothing. One that was cut off for that long does not take over from
// whoever has begun meanwhile.
func TestResumeOfAForgottenClient(t *testing.T) {
	inSimWithLineage(t, 3, func(t *testing.T, _ *sim, l *links, x *lineage) {
		a, _ := x.must(t)
		_, err := a.Acquire(soon(t), "job")
		require.NoError(t, err)
		x.way.Reach()
		x.way.Cut()
		way := x.way
		elapse(2 * DefaultSessionTTL)
		b, took := x.must(t)
		require.Less(t, took, time.Second)
		require.Empty(t, b.Resumed())
		h, err := b.Acquire(soon(t), "job")
		require.NoError(t, err)
		way.Reach(1, 2, 3, 4, 5)
		eventually(t, "it was told", func() bool { return XErr(a) != nil })
		require.ErrorIs(t, XErr(a), ErrTakenOver)
		require.NoError(t, h.Validate(soon(t)))

		// Nobody has begun meanwhile.
		x.way.Reach()
		x.way.Cut()
		elapse(2 * DefaultSessionTTL)
		x.way.Reach(1, 2, 3, 4, 5)
		goesOn(t, map[uint64]*Node{1: b})
		_, err = b.Acquire(soon(t), "job")
		require.NoError(t, err)
		require.NoError(t, b.Close())
		c, _ := x.must(t)
		require.Len(t, c.Resumed(), 1)
	})
}

// ofOldVersion is a client's end of a link to a replica that knows nothing of identities.
type ofOldVersion struct{ link.Stream }

func (o ofOldVersion) Send(frame []byte) error {
	if frame[0] == XFrameHello {
		var h XHello
		if err := XReadJSON(frame, &h); err != nil {
			return err
		}
		h.Mark = 0
		frame = XJSONFrame(XFrameHello, h)
	}
	return o.Stream.Send(frame)
}

// A replica of an older version would show the locks of the former process to the next one, and not say that somebody relies on them.
func TestNobodyIsResumedThroughAnOldReplica(t *testing.T) {
	inSimWithLineage(t, 1, func(t *testing.T, _ *sim, l *links, x *lineage) {
		short, cancel := context.WithTimeout(soon(t), time.Second)
		defer cancel()
		n, err := x.over(short, func(ctx context.Context) (link.Stream, error) {
			s, err := l.way.Dial(ctx)
			return ofOldVersion{s}, err
		})
		if err == nil {
			err = n.Close()
		}
		require.ErrorIs(t, err, ErrFormat)
	})
}
