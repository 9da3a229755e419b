package session_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A recorder is a tracer that keeps what it is told.
type recorder struct {
	started []quorumlock.AcquireStart
	ended   []quorumlock.AcquireEnd
	numbers []any // what the ctx of each end has of its start
	drop    bool  // return no context
}

func (r *recorder) AcquireStart(ctx context.Context, a quorumlock.AcquireStart) context.Context {
	r.started = append(r.started, a)
	if r.drop {
		return nil
	}
	return context.WithValue(ctx, r, len(r.started))
}

func (r *recorder) AcquireEnd(ctx context.Context, a quorumlock.AcquireEnd) {
	r.ended = append(r.ended, a)
	r.numbers = append(r.numbers, ctx.Value(r))
}

// Every way to acquire is told to the tracer, once, with what the caller is told.
//
// In OpenCTI#17341, the time spent waiting for locks was invisible.
func TestTracerIsToldOfEachAcquire(t *testing.T) {
	r := new(recorder)
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		if o.ReplicaID == 2 {
			o.Tracer = r
		}
	}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		n := nodes[2]
		s, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		require.Empty(t, r.started)
		nothing := func(context.Context, fencing.Token) error { return nil }
		var holds []*quorumlock.Hold
		var errs []error
		got := func(h *quorumlock.Hold, err error) {
			holds, errs = append(holds, h), append(errs, err)
		}
		got(n.Acquire(simtest.Soon(t), "a"))
		got(s.TryAcquire(simtest.Soon(t), "a"))
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		got(s.Acquire(short, "a", quorumlock.Shared()))
		got(s.AcquireAll(simtest.Soon(t), []string{"c", "b"}))
		got(n.TryAcquireAll(simtest.Soon(t), []string{"d", "a"}))
		_, err = n.Acquire(simtest.Soon(t), "")
		require.ErrorIs(t, err, simtest.Invalid("name"))
		r.drop = true
		require.NoError(t, n.Do(simtest.Soon(t), "e", nothing))

		require.Equal(t, []quorumlock.AcquireStart{
			{Names: []string{"a"}, Mode: quorumlock.ModeExclusive},
			{Names: []string{"a"}, Mode: quorumlock.ModeExclusive, Try: true},
			{Names: []string{"a"}, Mode: quorumlock.ModeShared},
			{Names: []string{"b", "c"}, Mode: quorumlock.ModeExclusive},
			{Names: []string{"a", "d"}, Mode: quorumlock.ModeExclusive, Try: true},
			{Names: []string{"e"}, Mode: quorumlock.ModeExclusive},
		}, r.started)
		require.Equal(t, []any{1, 2, 3, 4, 5, nil}, r.numbers)
		for i, err := range errs {
			require.Same(t, holds[i], r.ended[i].Hold)
			require.Equal(t, err, r.ended[i].Err)
			require.NotEqual(t, err == nil, r.ended[i].Hold == nil)
			require.Equal(t, i == 2, r.ended[i].Queued, "call %d", i)
		}
		require.NotNil(t, r.ended[5].Hold)
	})
}
