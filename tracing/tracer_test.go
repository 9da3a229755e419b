package tracing_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tracing"
)

// A traced is a cluster of one whose spans end up in a list.
type traced struct {
	*quorumlock.Node
	provider *sdktrace.TracerProvider
	ended    chan sdktrace.ReadOnlySpan
}

func open(t *testing.T, sampler sdktrace.Sampler, opts ...tracing.Option) *traced {
	t.Helper()
	c := &traced{ended: make(chan sdktrace.ReadOnlySpan, 1000)}
	c.provider = sdktrace.NewTracerProvider(sdktrace.WithSampler(sampler), sdktrace.WithSpanProcessor(ends(c.ended)))
	c.Node = testcluster.New(t, testcluster.Members(1), func(o *quorumlock.Options) {
		o.Tracer, o.SessionTTL = tracing.New(c.provider, opts...), testcluster.SessionTTL
		o.Quotas = []quorumlock.Quota{{Prefix: "quota/", Holds: 1}}
	}).Up().Nodes[0].Node
	return c
}

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	t.Cleanup(cancel)
	return ctx
}

// ends is a span processor that passes on what has ended.
type ends chan sdktrace.ReadOnlySpan

func (e ends) OnStart(context.Context, sdktrace.ReadWriteSpan) {}
func (e ends) OnEnd(s sdktrace.ReadOnlySpan)                   { e <- s }
func (e ends) Shutdown(context.Context) error                  { return nil }
func (e ends) ForceFlush(context.Context) error                { return nil }

// next returns the next span that ends.
func (c *traced) next(t *testing.T, name string) tracetest.SpanStub {
	t.Helper()
	select {
	case s := <-c.ended:
		require.Equal(t, name, s.Name())
		return tracetest.SpanStubFromReadOnlySpan(s)
	case <-soon(t).Done():
		require.Fail(t, "no span ended")
		return tracetest.SpanStub{}
	}
}

// awaitWaiter returns once somebody waits for a lock.
func (c *traced) awaitWaiter(t *testing.T, name string) {
	t.Helper()
	testenv.Eventually(t, "somebody waits", func() bool {
		info, err := c.Describe(soon(t), name)
		return err == nil && len(info.Waiters) == 1
	})
}

func attributes(s tracetest.SpanStub) map[string]any {
	m := map[string]any{}
	for _, kv := range s.Attributes {
		m[string(kv.Key)] = kv.Value.AsInterface()
	}
	return m
}

const (
	acquire = "quorumlock acquire"
	hold    = "quorumlock hold"
)

func TestSpansOfAGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.AlwaysSample())
		ctx, caller := c.provider.Tracer("test").Start(soon(t), "caller")
		var token fencing.Token
		require.NoError(t, c.Do(ctx, "a", func(ctx context.Context, token1 fencing.Token) error {
			token = token1
			require.Equal(t, caller.SpanContext(), trace.SpanContextFromContext(ctx), "what is done with the lock is the caller's")
			return nil
		}))
		asked := c.next(t, acquire)
		require.Equal(t, caller.SpanContext().SpanID(), asked.Parent.SpanID())
		own := attributes(asked)["quorumlock.session"]
		require.NotEmpty(t, own)
		require.Equal(t, map[string]any{"quorumlock.names": []string{"a"}, "quorumlock.mode": "exclusive", "quorumlock.try": false,
			"quorumlock.queued": false, "quorumlock.outcome": "granted", "quorumlock.token": int64(token), "quorumlock.session": own}, attributes(asked))
		require.Equal(t, codes.Unset, asked.Status.Code)

		held := c.next(t, hold)
		require.Equal(t, asked.SpanContext.SpanID(), held.Parent.SpanID())
		require.Equal(t, caller.SpanContext().TraceID(), held.SpanContext.TraceID())
		require.False(t, held.StartTime.Before(asked.StartTime))
		require.Equal(t, map[string]any{"quorumlock.names": []string{"a"}, "quorumlock.outcome": "released",
			"quorumlock.token": int64(token), "quorumlock.session": own}, attributes(held))
		require.Equal(t, codes.Unset, held.Status.Code)
	})
}

func TestSpanOfAWaitAndALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.AlwaysSample())
		s, err := c.OpenSession(soon(t))
		require.NoError(t, err)
		first, err := s.Acquire(soon(t), "a")
		require.NoError(t, err)
		c.next(t, acquire)
		granted := make(chan *quorumlock.Hold, 1)
		go func() {
			h, _ := c.Acquire(soon(t), "a", quorumlock.Shared())
			granted <- h
		}()
		c.awaitWaiter(t, "a")
		require.NoError(t, c.Admin().ForceRelease(soon(t), "a", first.Token(), quorumlock.Audit{By: "someone", Reason: "a test"}))
		second := <-granted
		require.NotNil(t, second)
		for range 2 {
			// In either order.
			span := <-c.ended
			stub := tracetest.SpanStubFromReadOnlySpan(span)
			if span.Name() == hold {
				require.Equal(t, "lost", attributes(stub)["quorumlock.outcome"])
				require.Equal(t, codes.Error, stub.Status.Code)
				require.Equal(t, "revoked", attributes(stub)["error.type"])
				require.Contains(t, stub.Status.Description, `revoked by "someone": "a test"`)
				continue
			}
			require.Equal(t, true, attributes(stub)["quorumlock.queued"])
			require.Equal(t, "shared", attributes(stub)["quorumlock.mode"])
			require.Equal(t, int64(second.Token()), attributes(stub)["quorumlock.token"])
		}
	})
}

// The error.type of a lost hold is the cause under which Stats counts it.
func TestErrorTypesOfLosses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.AlwaysSample())
		c.Stats() // starts the counting
		for _, x := range []struct {
			cause quorumlock.Loss
			opts  []quorumlock.AcquireOption
			lose  func(*quorumlock.Session) error
		}{
			{quorumlock.LossMaxHold, []quorumlock.AcquireOption{quorumlock.MaxHold(time.Second)}, func(*quorumlock.Session) error { return nil }},
			{quorumlock.LossClosed, nil, func(s *quorumlock.Session) error { return s.Close(soon(t)) }},
			{quorumlock.LossNode, nil, func(*quorumlock.Session) error { return c.Close() }},
		} {
			s, err := c.OpenSession(soon(t))
			require.NoError(t, err)
			_, err = s.Acquire(soon(t), x.cause.String(), x.opts...)
			require.NoError(t, err)
			c.next(t, acquire)
			require.NoError(t, x.lose(s))
			span := c.next(t, hold)
			require.Equal(t, codes.Error, span.Status.Code, x.cause)
			require.Equal(t, x.cause.String(), attributes(span)["error.type"])
			require.EqualValues(t, 1, c.Stats().Lost[x.cause], x.cause)
		}
	})
}

func TestSpansOfRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.AlwaysSample(), tracing.OmitHolds())
		_, err := c.AcquireAll(soon(t), []string{"quota/a", "b"})
		require.NoError(t, err)
		require.Equal(t, []string{"b", "quota/a"}, attributes(c.next(t, acquire))["quorumlock.names"])
		for _, x := range []struct {
			outcome string
			queued  bool
			code    codes.Code
			call    func() error
		}{
			{"held", false, codes.Unset, func() error { _, err := c.TryAcquire(soon(t), "b"); return err }},
			{"quota", false, codes.Error, func() error { _, err := c.Acquire(soon(t), "quota/b"); return err }},
			{"mode", false, codes.Error, func() error { _, err := c.Acquire(soon(t), "b", quorumlock.Limit(2)); return err }},
			{"queue_full", false, codes.Error, func() error { _, err := c.Acquire(soon(t), "b", quorumlock.MaxQueue(0)); return err }},
			{"gave_up", true, codes.Error, func() error {
				ctx, giveUp := context.WithCancel(soon(t))
				failed := make(chan error, 1)
				go func() { _, err := c.Acquire(ctx, "b"); failed <- err }()
				c.awaitWaiter(t, "b")
				giveUp()
				return <-failed
			}},
			{"session", false, codes.Error, func() error {
				s, err := c.OpenSession(soon(t))
				require.NoError(t, err)
				require.NoError(t, s.Close(soon(t)))
				_, err = s.Acquire(soon(t), "b")
				return err
			}},
		} {
			err := x.call()
			require.Error(t, err, x.outcome)
			span := c.next(t, acquire)
			require.Equal(t, x.outcome, attributes(span)["quorumlock.outcome"])
			require.Equal(t, x.queued, attributes(span)["quorumlock.queued"], x.outcome)
			require.Equal(t, x.code, span.Status.Code, x.outcome)
			if x.code == codes.Error {
				require.Equal(t, err.Error(), span.Status.Description)
				require.Equal(t, x.outcome, attributes(span)["error.type"])
			} else {
				require.NotContains(t, attributes(span), "error.type")
			}
			require.NotContains(t, attributes(span), "quorumlock.token")
		}
		_, err = c.Acquire(soon(t), "")
		require.ErrorIs(t, err, &quorumlock.InvalidError{What: "name"})
		require.Empty(t, c.ended, "a call that cannot be made is none, and no hold is traced")
	})
}

// However many locks are held, no goroutine waits for their spans to end; what is not
// sampled has no span.
func TestNoGoroutineForAHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.AlwaysSample())
		_, err := c.Acquire(soon(t), "first")
		require.NoError(t, err)
		before := runtime.NumGoroutine()
		s, err := c.OpenSession(soon(t))
		require.NoError(t, err)
		const holds = 200
		for i := range holds {
			_, err := s.Acquire(soon(t), fmt.Sprint("name ", i))
			require.NoError(t, err)
		}
		require.Less(t, runtime.NumGoroutine(), before+holds/2)
		require.NoError(t, s.Close(soon(t)))
		seen := map[string]int{}
		for range 2*holds + 1 {
			seen[(<-c.ended).Name()]++
		}
		require.Equal(t, map[string]int{acquire: holds + 1, hold: holds}, seen)
	})
}

func TestUnsampledAndNilProviderMakeNoSpan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.NeverSample())
		require.NoError(t, c.Do(soon(t), "a", func(context.Context, fencing.Token) error { return nil }))
		require.Empty(t, c.ended)
		ctx := tracing.New(nil).AcquireStart(t.Context(), quorumlock.AcquireStart{Names: []string{"a"}})
		tracing.New(nil).AcquireEnd(ctx, quorumlock.AcquireEnd{Err: quorumlock.ErrBusy})
		require.False(t, trace.SpanFromContext(ctx).IsRecording())
	})
}
