package clustertest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

type hookTracer struct{ start, end *testenv.Hook }

func (t hookTracer) AcquireStart(ctx context.Context, _ quorumlock.AcquireStart) context.Context {
	t.start.Call()
	return ctx
}
func (t hookTracer) AcquireEnd(context.Context, quorumlock.AcquireEnd) { t.end.Call() }

type hookWriter struct{ *testenv.Hook }

func (w hookWriter) Write(p []byte) (int, error) { w.Call(); return len(p), nil }

// parentContext is the one whose provocation returns, and must have, before the lock is lost.
const parentContext = "a parent context"

type callback struct {
	name    string
	options func(o *quorumlock.Options, h *testenv.Hook)
	provoke func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook)
}

// calledFirst reports whether the function is called before the lock is lost.
func (c *callback) calledFirst() bool { return c.provoke != nil && c.name != parentContext }

// callbacks are all functions of the program that a node calls, and what makes it call them
// beside what the tests do anyhow. Only those of calls of their own may fail or wait.
var callbacks = []callback{
	{"Logger's Handle", func(o *quorumlock.Options, h *testenv.Hook) {
		o.Logger = slog.New(testenv.HookHandler{OnEnabled: testenv.NewHook(), OnHandle: h})
	}, nil},
	{"Logger's Enabled", func(o *quorumlock.Options, h *testenv.Hook) {
		o.Logger = slog.New(testenv.HookHandler{OnEnabled: h, OnHandle: testenv.NewHook()})
	}, nil},
	{"OnJeopardy", func(o *quorumlock.Options, h *testenv.Hook) {
		o.OnJeopardy = func(*quorumlock.Session, time.Time) { h.Call() }
	}, nil},
	{parentContext, nil, func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) {
		if hold, err := n.Acquire(ctx, "parent"); err == nil {
			parent := testenv.HookContext{Context: ctx, Hook: h, Armed: new(atomic.Bool)}
			hold.Context(parent)
			parent.Armed.Store(true) // it is called when the hold is over
		}
	}},
	{"Tracer's start", func(o *quorumlock.Options, h *testenv.Hook) { o.Tracer = hookTracer{h, testenv.NewHook()} },
		func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) { _, _ = n.Acquire(ctx, "traced") }},
	{"Tracer's end", func(o *quorumlock.Options, h *testenv.Hook) { o.Tracer = hookTracer{testenv.NewHook(), h} },
		func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) { _, _ = n.Acquire(ctx, "traced") }},
	{"OnStep", nil, func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) {
		_ = n.Admin().AddReplica(ctx, 9, "replica-9:7000")
		_ = n.Admin().RemoveReplica(ctx, 9)
		_ = n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 9, ID: 10, Address: "replica-10:7000", OnStep: func(quorumlock.Step) { h.Call() }})
	}},
	{"Watch's body", nil, func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) {
		for range n.Watch(ctx, "") {
			h.Call()
		}
	}},
	{"Backup's writer", nil, func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) {
		_ = n.Admin().Backup(ctx, hookWriter{h})
	}},
	{"Do's function", nil, func(ctx context.Context, n *quorumlock.Node, h *testenv.Hook) {
		_ = n.Do(ctx, "done", func(context.Context, fencing.Token) error { h.Call(); return nil })
	}},
}

// inTime runs f, and fails the test if it takes so long that it can only be stuck.
func inTime(t *testing.T, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Fatalf("%s: stuck", what)
	}
}

// A function of the program that never returns costs nobody else anything: renewals go on,
// other calls do, and when the lock is lost its holder knows before another one has it.
func TestBlockedCallbacks(t *testing.T) {
	for _, cb := range callbacks {
		t.Run(cb.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stuck := []callback{cb}
				hooks, install := hooksFor(stuck)
				s := simtest.New(t, 1, false, install)
				defer s.Close()
				blockCallbacks(t, stuck, hooks, s.Node, s.Cut)
			})
		})
	}
	t.Run("real engine", func(t *testing.T) {
		testenv.SkipSlow(t)
		synctest.Test(t, func(t *testing.T) {
			stuck := callbacks[:3] // those that the node calls by itself; the engine logs too
			hooks, install := hooksFor(stuck)
			c := locktest.New(t, locktest.Config{Replicas: 7, Options: func(o *quorumlock.Options) {
				o.SessionTTL = time.Minute
				if int(o.ReplicaID) <= len(stuck) {
					o.SessionTTL = 5 * time.Second
				}
				install(o)
			}})
			blockCallbacks(t, stuck, hooks, c.Node, c.Isolate)
		})
	})
}

// hooksFor returns a hook for each callback, and what installs the first on replica 1, the second on replica 2, and so on.
func hooksFor(stuck []callback) (hooks []*testenv.Hook, install func(*quorumlock.Options)) {
	for range stuck {
		hooks = append(hooks, testenv.NewHook())
	}
	return hooks, func(o *quorumlock.Options) {
		if i := int(o.ReplicaID) - 1; i < len(stuck) && stuck[i].options != nil {
			stuck[i].options(o, hooks[i])
		}
	}
}

func blockCallbacks(t *testing.T, stuck []callback, hooks []*testenv.Hook, node func(uint64) *quorumlock.Node, isolate func(...uint64)) {
	var victims []uint64
	for i := range stuck {
		victims = append(victims, uint64(i+1))
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	gate := make(chan struct{})
	var provoked sync.WaitGroup
	defer provoked.Wait()
	defer close(gate)
	holds, helds := make([]*quorumlock.Hold, len(stuck)), make([]context.Context, len(stuck))
	for i, cb := range stuck {
		var err error
		holds[i], err = node(victims[i]).Acquire(ctx, fmt.Sprint("job", i))
		require.NoError(t, err, cb.name)
		helds[i], _ = holds[i].Context(ctx)
		hooks[i].Set(func() { <-gate })
		if cb.name == parentContext {
			cb.provoke(ctx, node(victims[i]), hooks[i])
		} else if cb.provoke != nil {
			provoked.Go(func() { cb.provoke(ctx, node(victims[i]), hooks[i]) })
		}
	}
	for i, cb := range stuck {
		if cb.calledFirst() {
			inTime(t, cb.name+": the call", func() { <-hooks[i].Called })
		}
		inTime(t, cb.name+": renewals", func() {
			look := time.NewTicker(20 * time.Millisecond)
			defer look.Stop()
			for before := holds[i].Remaining(); holds[i].Remaining() <= before; before = min(before, holds[i].Remaining()) {
				<-look.C
			}
		})
		inTime(t, cb.name+": other calls", func() {
			_, err := simtest.ListOf(node(victims[i]), ctx, "")
			require.NoError(t, err, cb.name)
			node(victims[i]).Status()
		})
	}
	isolate(victims...)
	for i, cb := range stuck {
		inTime(t, cb.name+": another is granted the lock", func() {
			_, err := node(uint64(len(stuck)+1)).Acquire(ctx, fmt.Sprint("job", i))
			require.NoError(t, err, cb.name)
		})
		inTime(t, cb.name+": Err", func() { require.ErrorIs(t, holds[i].Err(), quorumlock.ErrLost, cb.name) })
		inTime(t, cb.name+": ctx.Err", func() { require.Error(t, helds[i].Err(), cb.name) })
		inTime(t, cb.name+": Remaining", func() { require.Zero(t, holds[i].Remaining(), cb.name) })
		inTime(t, cb.name+": ctx.Done", func() { <-helds[i].Done() })
		if !cb.calledFirst() {
			inTime(t, cb.name+": the call", func() { <-hooks[i].Called })
		}
		inTime(t, cb.name+": Close", func() { require.NoError(t, node(victims[i]).Close(), cb.name) })
	}
}

// A function of the program may call the node, and even close it.
func TestCallbacksThatCallTheNode(t *testing.T) {
	for _, cb := range callbacks {
		t.Run(cb.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, isLost := testenv.NewHook(), cb.provoke == nil || cb.name == parentContext // the session is lost, which is told
				c := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) {
					if !isLost {
						o.SessionTTL = time.Minute
					}
					if cb.options != nil {
						cb.options(o, h)
					}
				}})
				ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
				defer cancel()
				n := c.Node(1)
				hold, err := n.Acquire(ctx, "job")
				require.NoError(t, err)
				var called atomic.Bool
				ended := make(chan struct{})
				h.Set(func() {
					if called.Swap(true) { // a wait in a sync.Once would stop simulated time
						<-ended
						return
					}
					n.Status()
					short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
					defer cancel()
					_, _ = n.Describe(short, "job")
					_ = hold.Release(short)
					_ = hold.Session().Err()
					_ = n.Close()
					close(ended)
				})
				if cb.name == parentContext {
					cb.provoke(ctx, n, h)
				} else if cb.provoke != nil {
					provoked := make(chan struct{})
					go func() {
						defer close(provoked)
						cb.provoke(ctx, n, h)
					}()
					defer func() { <-provoked }()
					defer cancel()
				}
				if isLost {
					c.Pause(1)
				}
				inTime(t, cb.name, func() { <-ended })
				require.ErrorIs(t, n.Ready(ctx), quorumlock.ErrClosed)
			})
		})
	}
}

// Without a context or a function that is to be called, nothing is asked for.
func TestNilArguments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) { o.SessionTTL = time.Minute }})
		n := c.Node(1)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		var none context.Context // nil on purpose
		held, err := n.Acquire(ctx, "held", nil)
		require.NoError(t, err)
		s, err := n.OpenSession(ctx, nil)
		require.NoError(t, err)
		_, err = simtest.ListOf(n, ctx, "")
		require.NoError(t, err)
		job := func(context.Context, fencing.Token) error { return nil }
		calls := map[string]error{
			"Do": n.Do(none, "a", job), "Ready": n.Ready(none), "Shutdown": n.Shutdown(none), "Backup": n.Admin().Backup(none, io.Discard),
			"AddReplica": n.Admin().AddReplica(none, 2, "b:1"), "RemoveReplica": n.Admin().RemoveReplica(none, 2), "ReplaceReplica": n.Admin().ReplaceReplica(none, quorumlock.Replacement{Dead: 2, ID: 3, Address: "b:1"}),
			"Release": held.Release(none), "Validate": held.Validate(none), "Downgrade": held.Downgrade(none), "SetValue": held.SetValue(none, "x"),
			"HandOver": held.HandOver(none, s.ID()), "Session.Close": s.Close(none),
		}
		_, calls["Acquire"] = n.Acquire(none, "a")
		_, calls["TryAcquire"] = n.TryAcquire(none, "a")
		_, calls["OpenSession"] = n.OpenSession(none)
		_, calls["Describe"] = n.Describe(none, "a")
		_, calls["List"] = simtest.ListOf(n, none, "")
		_, calls["Members"] = n.Admin().Members(none)
		_, calls["ClaimTick"] = n.ClaimTick(none, "a", 1)
		_, calls["Jobs"] = n.Jobs(none, "")
		_, calls["Session.Acquire"] = s.Acquire(none, "a")
		_, calls["locktest.Open"] = locktest.Open(none, locktest.Config{})
		_, calls["locktest.Leader"] = c.Leader(none)
		_, calls["locktest.Leaders"] = c.Leaders(none)
		_, calls["locktest.Followers"] = c.Followers(none)
		_, calls["locktest.KillLeader"] = c.KillLeader(none)
		for range n.Watch(none, "") {
			break
		}
		for _, err := range n.Watch(none, "") {
			calls["Watch"] = err
		}
		for name, err := range calls {
			require.ErrorIs(t, err, &quorumlock.InvalidError{What: "ctx"}, name)
		}
		require.ErrorIs(t, n.Do(ctx, "a", nil), &quorumlock.InvalidError{What: "fn"})
		require.ErrorIs(t, n.Admin().Backup(ctx, nil), quorumlock.ErrBackup)
		ended, done := held.Context(none)
		defer done()
		require.Error(t, ended.Err())
		require.ErrorIs(t, context.Cause(ended), &quorumlock.InvalidError{What: "ctx"})
		require.NoError(t, held.Err())
		all, err := simtest.ListOf(n, ctx, "")
		require.NoError(t, err)
		require.Len(t, all, 1, "nothing but what is held")
	})
}
