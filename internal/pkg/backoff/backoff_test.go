package backoff

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestExponential(t *testing.T) {
	b := Exponential{Min: 3, Max: 20}
	for range 2 {
		require.Equal(t, []time.Duration{3, 6, 12, 20, 20}, []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()})
		b.Reset()
	}
}
