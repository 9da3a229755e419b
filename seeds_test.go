package quorumlock

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

const (
	seedVar = testenv.SeedVar
	// soakVar is set by internal/soak to how long a test is to run.
	soakVar = "QUORUMLOCK_SOAK"
)

var seeds = simlog.Seeds

func soaking() bool { return os.Getenv(soakVar) != "" }

// playSeeds runs a subtest for each of count seeds, however slow the machine is, and stops at the first failure.
// With a random seed it continues until explore has passed, and under internal/soak for as long as that asks.
func playSeeds(t *testing.T, count int, explore time.Duration, play func(t *testing.T, seed uint64) (steps int)) {
	t.Helper()
	if soaking() {
		var err error
		explore, err = time.ParseDuration(os.Getenv(soakVar))
		require.NoError(t, err, soakVar)
	} else if os.Getenv(seedVar) != "random" {
		explore = 0
	}
	required, start, steps := seeds(t, count), time.Now(), 0
	for i := 0; i < len(required) || time.Since(start) < explore; i++ {
		seed := required[0] + uint64(i)
		if soaking() {
			fmt.Printf("soak seed %d\n", seed)
		}
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { steps += play(t, seed) }) {
			t.Fatalf("replay with %s=%d go test -run '^%s$' .", seedVar, seed, t.Name())
		}
		if soaking() {
			fmt.Printf("soak done %d %d\n", i+1, steps)
		}
	}
}
