package holdctx

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type validHold struct{ name string }

func (*validHold) Err() error { return nil }

type otherKey struct{}

// EndsWith depends on how package context builds its contexts.
func TestEndsWithFollowsEachStandardContext(t *testing.T) {
	derive := func(ctx context.Context) context.Context {
		ctx, cancel := context.WithCancel(ctx)
		t.Cleanup(cancel)
		ctx, cancel = context.WithTimeout(context.WithValue(ctx, otherKey{}, 1), time.Hour)
		t.Cleanup(cancel)
		ctx, cancel = signal.NotifyContext(ctx, os.Interrupt)
		t.Cleanup(cancel)
		return ctx
	}
	outer, inner := &validHold{"outer"}, &validHold{"inner"}
	held, _ := With(t.Context(), outer)

	nested, _ := With(derive(held), inner)
	require.True(t, EndsWith(derive(nested), outer))
	require.True(t, EndsWith(derive(nested), inner))

	detached, _ := With(derive(context.WithoutCancel(held)), inner)
	require.False(t, EndsWith(derive(detached), outer))
	require.True(t, EndsWith(derive(detached), inner))
	require.Equal(t, []Hold{inner, outer}, slices.Collect(Holds(detached)))
}
