package tracing_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/quorumlock/quorumlock/tracing"
)

func TestDeprecatedWithoutHolds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, sdktrace.AlwaysSample(), tracing.WithoutHolds())
		spans := tracetest.NewSpanRecorder()
		c.provider.RegisterSpanProcessor(spans)
		_, err := c.Acquire(soon(t), "a")
		require.NoError(t, err)
		require.Len(t, spans.Started(), 1)
		require.Equal(t, acquire, spans.Started()[0].Name())
	})
}
