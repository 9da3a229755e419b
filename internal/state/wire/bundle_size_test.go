package wire

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIsBundleOfMany(t *testing.T) {
	entry := AppendEntry(nil, &Entry{Replica: 1, Epoch: 1, Renewal: 1})
	bundleOf := func(n int) []byte { return AppendBundle(nil, slices.Repeat([][]byte{entry}, n)) }
	for n, want := range map[int]bool{0: false, 1: false, 2: false, 3: true, 16: true, MaxBundle: true, MaxBundle + 1: false} {
		require.Equal(t, want, IsBundleOfMany(bundleOf(n)), "%d entries", n)
	}
	require.False(t, IsBundleOfMany(entry))
	for length := range 5 {
		require.False(t, IsBundleOfMany(bundleOf(16)[:length]), "%d bytes of the header", length)
	}
}
