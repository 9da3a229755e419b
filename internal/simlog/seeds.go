package simlog

import (
	"os"
	"strconv"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testenv"
)

// Seeds returns n consecutive seeds that start at testenv.Seed, or only the one that testenv.SeedVar replays.
func Seeds(t testing.TB, n int) []uint64 {
	t.Helper()
	first := testenv.Seed(t)
	if os.Getenv(testenv.SeedVar) == strconv.FormatUint(first, 10) {
		n = 1
	}
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = first + uint64(i)
	}
	return seeds
}
