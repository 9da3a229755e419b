package scenarios

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const ttl = quorumlock.DefaultSessionTTL

// A stopper is a node or a session.
type stopper struct {
	acquire func(context.Context, []string, ...quorumlock.AcquireOption) (*quorumlock.Hold, error)
	stop    func(context.Context) error
	cause   error
}

// A stopCase has a lock that the stopper is to take, and a node that stays.
type stopCase struct {
	stopper
	other *quorumlock.Node
	names []string
	opts  []quorumlock.AcquireOption
}

// forEachStop runs a test for each kind of clean stop, with each kind of hold.
func forEachStop(t *testing.T, test func(*testing.T, stopCase)) {
	ofNode := func(_ *testing.T, n *quorumlock.Node) stopper {
		return stopper{n.AcquireAll, n.Shutdown, quorumlock.ErrClosed}
	}
	ofSession := func(t *testing.T, n *quorumlock.Node) stopper {
		s, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		return stopper{s.AcquireAll, s.Close, quorumlock.ErrSessionClosed}
	}
	for stop, stopperOf := range map[string]func(*testing.T, *quorumlock.Node) stopper{"Shutdown": ofNode, "Session.Close": ofSession} {
		for _, role := range []string{"replica", "client"} {
			for _, kind := range []string{"strict", "fast", "lingering", "several groups"} {
				t.Run(stop+"/"+role+"/"+kind, func(t *testing.T) {
					simtest.RunWithClientsOf(t, 2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
						n, c := l.Node(1), stopCase{other: l.Node(2), names: []string{"work"}}
						if role == "client" {
							n = client()
						}
						switch kind {
						case "fast":
							c.names = []string{"fast/work"}
						case "lingering":
							c.opts = []quorumlock.AcquireOption{quorumlock.Linger(time.Minute)}
						case "several groups":
							c.names = []string{simtest.NameIn(n, 0, "work"), simtest.NameIn(n, 1, "work")}
						}
						c.stopper = stopperOf(t, n)
						test(t, c)
					})
				})
			}
		}
	}
}

// take acquires the case's names with a suffix.
func (c stopCase) take(t *testing.T, suffix string) *quorumlock.Hold {
	var names []string
	for _, name := range c.names {
		names = append(names, name+suffix)
	}
	h, err := c.acquire(simtest.Soon(t), names, c.opts...)
	require.NoError(t, err)
	if len(c.opts) > 0 { // the second grant comes from the cache
		require.NoError(t, h.Release(t.Context()))
		h, err = c.acquire(simtest.Soon(t), names, c.opts...)
		require.NoError(t, err)
	}
	return h
}

func stopInBackground(t *testing.T, stop func(context.Context) error, limit time.Duration) <-chan error {
	stopped := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		stopped <- stop(ctx)
	}()
	synctest.Wait()
	return stopped
}

func (c stopCase) requireTaken(t *testing.T, h *quorumlock.Hold) {
	t.Helper()
	for _, name := range h.Names() {
		_, err := c.other.TryAcquire(simtest.Soon(t), name)
		require.ErrorIs(t, err, quorumlock.ErrHeld, name)
	}
}

func (c stopCase) requireFreeWithin(t *testing.T, h *quorumlock.Hold, limit time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	_, err := c.other.AcquireAll(ctx, h.Names())
	require.NoError(t, err)
}

func TestCleanStopKeepsEachLockUntilItsHolderHasFinished(t *testing.T) {
	forEachStop(t, func(t *testing.T, c stopCase) {
		idle, released, canceled, last := c.take(t, "/idle"), c.take(t, "/released"), c.take(t, "/canceled"), c.take(t, "")
		_, finishedEarlier := idle.Context(t.Context())
		finishedEarlier()
		_, _ = released.Context(t.Context())
		_, cancelFirst := canceled.Context(t.Context())
		_, cancelSecond := canceled.Context(t.Context())
		held, _ := last.Context(t.Context())

		stopped := stopInBackground(t, c.stop, 10*ttl)
		require.ErrorIs(t, context.Cause(held), c.cause)
		c.requireFreeWithin(t, idle, time.Second)

		simtest.Elapse(2 * ttl) // so the session is still renewed
		c.requireTaken(t, released)
		require.ErrorIs(t, released.Release(t.Context()), quorumlock.ErrLost)
		c.requireFreeWithin(t, released, time.Second)

		cancelFirst()
		simtest.Elapse(time.Second)
		c.requireTaken(t, canceled)
		cancelSecond()
		c.requireFreeWithin(t, canceled, time.Second)

		c.requireTaken(t, last)
		require.Empty(t, stopped)
		require.ErrorIs(t, last.Release(t.Context()), quorumlock.ErrLost)
		c.requireFreeWithin(t, last, time.Second)
		require.NoError(t, <-stopped)
	})
}

func TestCleanStopLeavesTheLockOfHangingWorkToExpire(t *testing.T) {
	forEachStop(t, func(t *testing.T, c stopCase) {
		h := c.take(t, "")
		_, _ = h.Context(t.Context())

		start := time.Now()
		err := c.stop(context.Background())
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, h.Name())
		require.InDelta(t, ttl, time.Since(start), float64(time.Second))
		simtest.Elapse(ttl / 4)
		c.requireTaken(t, h)
		c.requireFreeWithin(t, h, ttl)
	})
}

func TestCleanStopKeepsHalfOfItsTimeForTheRest(t *testing.T) {
	forEachStop(t, func(t *testing.T, c stopCase) {
		_, _ = c.take(t, "").Context(t.Context())
		start := time.Now()
		require.ErrorIs(t, <-stopInBackground(t, c.stop, 4*time.Second), context.DeadlineExceeded)
		require.InDelta(t, 2*time.Second, time.Since(start), float64(time.Second/2))
	})
}

func TestCleanStopDoesNotWaitForItsCaller(t *testing.T) {
	forEachStop(t, func(t *testing.T, c stopCase) {
		h := c.take(t, "")
		held, cancel := h.Context(t.Context())
		defer cancel()
		start := time.Now()
		require.NoError(t, c.stop(held))
		require.Less(t, time.Since(start), time.Second)
		c.requireFreeWithin(t, h, time.Second)
	})
}

// The holder has started the stop in another goroutine, and goes on working.
func TestCleanStopWaitsForTheOriginOfADetachedContext(t *testing.T) {
	forEachStop(t, func(t *testing.T, c stopCase) {
		h := c.take(t, "")
		held, finish := h.Context(t.Context())
		stopped := make(chan error)
		go func() { stopped <- c.stop(context.WithoutCancel(held)) }()
		simtest.Elapse(time.Second)
		c.requireTaken(t, h)
		finish()
		require.NoError(t, <-stopped)
	})
}

func TestCleanStopWithdrawsItsWaitsAtOnce(t *testing.T) {
	forEachStop(t, func(t *testing.T, c stopCase) {
		_, cancel := c.take(t, "").Context(t.Context())
		name := c.names[0] + "/awaited"
		first := simtest.Acquired(t, c.other, name)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.acquire(t.Context(), []string{name}) })
		simtest.AwaitWaiters(t, c.other, name, 1)

		stopped := stopInBackground(t, c.stop, 10*ttl)
		require.ErrorIs(t, (<-waiting).Err, c.cause)
		require.NoError(t, first.Release(t.Context()))
		c.requireFreeWithin(t, first, time.Second)
		cancel()
		require.NoError(t, <-stopped)
	})
}

// The context of signal.NotifyContext has ended when a program passes it to Shutdown.
func TestShutdownWithAnEndedContextWaitsBrieflyForWork(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for id, step := range map[uint64]time.Duration{1: 100 * time.Millisecond, 2: 5 * time.Second} {
			name, began, returned := "work/"+step.String(), make(chan struct{}), make(chan error)
			go func() {
				returned <- nodes[id].Do(t.Context(), name, func(ctx context.Context, _ fencing.Token) error {
					close(began)
					<-ctx.Done()
					simtest.Elapse(step)
					return nil
				})
			}()
			<-began
			start := time.Now()
			err := nodes[id].Shutdown(ended)
			require.LessOrEqual(t, time.Since(start), time.Second)
			_, tryErr := nodes[3].TryAcquire(simtest.Soon(t), name)
			if step < time.Second {
				require.NoError(t, err)
				require.NoError(t, tryErr)
			} else {
				require.ErrorIs(t, err, context.Canceled)
				require.ErrorIs(t, tryErr, quorumlock.ErrHeld)
			}
			require.ErrorIs(t, <-returned, quorumlock.ErrLost)
		}
	})
}

// A lock delay covers a holder that may still work: one that hangs, or one in another process.
func TestClosedSessionKeepsItsLockDelays(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for name, option := range map[string]quorumlock.SessionOption{"hanging": nil, "remote": quorumlock.RemoteClient()} {
			s, err := nodes[1].OpenSession(simtest.Soon(t), option)
			require.NoError(t, err)
			c := stopCase{stopper: stopper{acquire: s.AcquireAll, stop: s.Close}, other: nodes[2], names: []string{name}}
			delayed, err := s.Acquire(simtest.Soon(t), name+"/delayed", quorumlock.LockDelay(time.Minute))
			require.NoError(t, err)
			busy := delayed
			if option != nil {
				busy = c.take(t, "")
			}
			inUse(t, busy)

			require.ErrorIs(t, <-stopInBackground(t, c.stop, time.Second), context.DeadlineExceeded)
			simtest.Elapse(time.Minute)
			c.requireTaken(t, delayed)
			c.requireFreeWithin(t, delayed, ttl)
		}
	})
}
