package simlog

import (
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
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

const (
	// soakVar is set by internal/testing/soak to how long a test is to run.
	soakVar = "QUORUMLOCK_SOAK"
	// countVar asks for so many seeds, from the first one on.
	countVar = "QUORUMLOCK_SEEDS"
)

// Soaking reports whether internal/testing/soak runs the test.
func Soaking() bool { return os.Getenv(soakVar) != "" }

// PlaySeeds runs a subtest for each of count seeds, however slow the machine is, and stops at the first failure.
// With a random seed it continues until explore has passed, and under internal/testing/soak for as long as that asks.
func PlaySeeds(t *testing.T, count int, explore time.Duration, play func(t *testing.T, seed uint64) (steps int)) {
	t.Helper()
	var err error
	if Soaking() {
		if explore, err = time.ParseDuration(os.Getenv(soakVar)); err != nil {
			t.Fatalf("%s: %v", soakVar, err)
		}
	} else if os.Getenv(testenv.SeedVar) != "random" {
		explore = 0
	}
	required := Seeds(t, count)
	count = len(required)
	if value := os.Getenv(countVar); value != "" {
		if count, err = strconv.Atoi(value); err != nil || count < 1 {
			t.Fatalf("%s=%q: must be a positive integer", countVar, value)
		}
	}
	for i, start, steps := 0, time.Now(), 0; i < count || time.Since(start) < explore; i++ {
		seed := required[0] + uint64(i)
		if Soaking() { // it reads these lines
			fmt.Fprintf(os.Stdout, "soak seed %d\n", seed)
		}
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { steps += play(t, seed) }) {
			t.Fatalf("failed after %d seeds; play it again with %s=%d go test -run '^%s$'", i+1, testenv.SeedVar, seed, t.Name())
		}
		if Soaking() {
			fmt.Fprintf(os.Stdout, "soak done %d %d\n", i+1, steps)
		}
	}
}
