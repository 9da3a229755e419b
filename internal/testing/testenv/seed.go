package testenv

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// SeedVar is the environment variable that overrides the seed of randomized tests: a number, or "random".
const SeedVar = "QUORUMLOCK_SEED"

// Seed returns and logs the seed of a randomized test. It is fixed unless SeedVar is set, so that a commit is
// always tested on the same inputs.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(1)
	switch value := os.Getenv(SeedVar); value {
	case "":
	case "random":
		seed = uint64(rand.Int64())
	default:
		var err error
		if seed, err = strconv.ParseUint(value, 10, 64); err != nil {
			t.Fatalf(`%s=%q: must be an unsigned integer or "random"`, SeedVar, value)
		}
	}
	t.Logf("%s=%d", SeedVar, seed)
	return seed
}

// Rand returns a generator seeded by Seed. Each stream is a different sequence.
func Rand(t testing.TB, stream uint64) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(Seed(t), stream))
}
