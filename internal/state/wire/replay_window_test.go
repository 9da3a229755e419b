package wire

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A window answers as the set of all used numbers would, except that it refuses what has dropped out of it.
func TestWindowAgainstASet(t *testing.T) {
	rnd := testenv.Rand(t, 0)
	for _, highest := range []uint64{0, 1 << 40, math.MaxUint64 - 1<<24} {
		var w ReplayWindow
		used := map[uint64]bool{0: true, highest: true}
		w.Use(highest)
		for range 20_000 {
			n := highest - min(highest, rnd.Uint64N(WindowSize+8))
			if rnd.IntN(8) == 0 {
				n = highest + rnd.Uint64N(2<<rnd.IntN(11))
			}
			highest = max(highest, n)
			require.Equal(t, !used[n] && highest-n < WindowSize, w.Use(n), "%d, with %d the highest", n, highest)
			used[n] = true
		}
	}
}
