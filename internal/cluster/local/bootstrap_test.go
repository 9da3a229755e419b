package local

import (
	"log/slog"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Tokens that begin by the clock stay above those of each earlier cluster of the same stores, and
// fit where tokens are kept.
func TestTokensOfAllClustersGrowWithTheClock(t *testing.T) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, seed := range simlog.Seeds(t, 50) {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 0))
			now := time.Unix(1_700_000_000+rng.Int64N(1e9), 0)
			var highest fencing.Token
			for range 50 {
				token := session.TokenAt(now)
				require.GreaterOrEqual(t, token, highest, "%s=%d", testenv.SeedVar, seed)
				lived := time.Duration(rng.Int64N(int64(time.Second) << rng.IntN(20))).Truncate(time.Microsecond)
				highest = token + fencing.Token(rng.Int64N(lived.Microseconds()+1)) // never a million a second
				now = now.Add(lived)
			}
		})
	}
	year2255 := time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)
	require.Less(t, session.TokenAt(year2255), fencing.Token(1<<53), "a float64 holds it")
	require.Zero(t, session.TokenAt(time.Unix(-5, 0)))
	g := groupBooter{local: &Replica{State: &State{Env: &proc.Env{Config: proc.Config{Log: slog.New(slog.DiscardHandler)}}}}}
	for _, wrong := range []time.Time{{}, time.Unix(0, 0), time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), time.Unix(math.MaxInt64/1_000_000, 0)} {
		require.LessOrEqual(t, g.firstToken(wrong), fencing.Token(math.MaxInt64/2), "a signed column has room for as many again")
	}
}
