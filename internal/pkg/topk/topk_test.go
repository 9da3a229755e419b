package topk

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What is asked for often is found among many names, and no count is off by more than
// it says, and than choosing one call in sixteen can do by chance. An oracle that remembers
// all of them says so.
func TestCounterFindsTheFrequent(t *testing.T) {
	rng := testenv.Rand(t, 1)
	var b Counter
	real := make(map[string]uint64)
	const calls = halfLife - 1
	zipf := rand.NewZipf(rng, 1.2, 1, 100_000)
	for range calls {
		name := fmt.Sprint(zipf.Uint64())
		real[name]++
		b.Add(name)
	}
	list := b.List()
	require.Len(t, list, MaxNames)
	require.True(t, slices.IsSortedFunc(list, func(x, y Count) int { return int(y.Calls) - int(x.Calls) }))
	chance := func(calls uint64) float64 { return sampleRate + 7*math.Sqrt(sampleRate*float64(calls)) } // seven deviations
	for _, c := range list {
		n := real[c.Name]
		require.LessOrEqual(t, float64(n), float64(c.Calls)+chance(n), c.Name)
		require.GreaterOrEqual(t, float64(n), float64(c.Calls-c.Over)-chance(n), c.Name)
	}
	for name, n := range real {
		if float64(n) > calls/MaxNames+chance(n) {
			require.True(t, slices.ContainsFunc(list, func(c Count) bool { return c.Name == name }), "%s: %d calls", name, n)
		}
	}
	b.Add("one more")
	require.Zero(t, b.calls)
	require.LessOrEqual(t, b.List()[0].Calls, list[0].Calls/2+1)
	require.Len(t, b.index, MaxNames)
}

// While calls are few, each is counted, and what is said of a name is right.
func TestCounterIsExactWhileCallsAreFew(t *testing.T) {
	rng := testenv.Rand(t, 1)
	var b Counter
	real := make(map[string]uint64)
	for range exactCalls {
		name := fmt.Sprint(rng.IntN(1 + rng.IntN(1000)))
		real[name]++
		b.Add(name)
	}
	for _, c := range b.List() {
		require.LessOrEqual(t, real[c.Name], c.Calls, c.Name)
		require.GreaterOrEqual(t, real[c.Name], c.Calls-c.Over, c.Name)
	}
	for name, n := range real {
		if n > exactCalls/MaxNames {
			require.True(t, slices.ContainsFunc(b.List(), func(c Count) bool { return c.Name == name }), "%s: %d calls", name, n)
		}
	}
}

// Calls that go round among a few names are counted alike, although every eighth of
// them has the same name.
func TestCounterFallsInWithNoOrder(t *testing.T) {
	var b Counter
	for i := range halfLife - 1 {
		b.Add(fmt.Sprint(i % sampleRate))
	}
	list := b.List()
	require.Len(t, list, sampleRate)
	for _, c := range list {
		require.InDelta(t, halfLife/sampleRate, c.Calls, 7*math.Sqrt(sampleRate*float64(c.Calls)), c.Name)
	}
}
