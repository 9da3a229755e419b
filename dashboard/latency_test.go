package dashboard

import (
	"math"
	"math/bits"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// counted returns the buckets of n equal values, as quorumlock.Histogram documents them.
func counted(n uint64, d time.Duration) (b buckets) {
	b[min(bits.Len64(uint64(max(d/time.Microsecond, 1))-1), len(b)-1)] = n
	return b
}

func TestPercentile(t *testing.T) {
	const fast, slow = 3 * time.Millisecond, 700 * time.Millisecond // in the buckets up to 4,096 µs and 1,048,576 µs
	for name, c := range map[string]struct {
		of       buckets
		p50, p99 string
	}{
		"one value":              {counted(1, fast), "3.1 ms", "3.1 ms"},
		"one bucket":             {counted(1000, fast), "3.1 ms", "4.1 ms"},
		"one slow in a hundred":  {counted(99, fast).plus(counted(1, slow)), "3.1 ms", "4.1 ms"},
		"two slow in a hundred":  {counted(98, fast).plus(counted(2, slow)), "3.1 ms", "660 ms"},
		"most are slow":          {counted(1, fast).plus(counted(2, slow)), "660 ms", "920 ms"},
		"below the resolution":   {counted(5, 0), "1 µs", "1 µs"},
		"beyond the last bucket": {counted(1, 100*time.Hour), "52000 s", "52000 s"},
	} {
		require.Equal(t, []string{c.p50, c.p99}, []string{shortDuration(c.of.percentile(50)), shortDuration(c.of.percentile(99))}, name)
	}
	require.Zero(t, buckets{}.percentile(50))
}

// The percentile of an interval is within a factor of two of the exact one, whatever was counted before.
func TestPercentileOfAnInterval(t *testing.T) {
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	total := counted(1_000_000, time.Minute)
	for range 200 {
		before, values := total, make([]time.Duration, 1+random.IntN(500))
		for i := range values {
			values[i] = time.Duration(math.Pow(10, 7*random.Float64())) * time.Microsecond
			total = total.plus(counted(1, values[i]))
		}
		slices.Sort(values)
		for _, p := range []int{50, 99} {
			exact := values[int(math.Ceil(float64(p*len(values))/100))-1]
			require.InDelta(t, 0, math.Log2(float64(total.minus(before).percentile(uint64(p)))/float64(exact)), 1, "p%d of %v", p, values)
		}
	}
}

func TestLatencyChart(t *testing.T) {
	idle := sample{duration: pollInterval}
	fast, slow := sample{latency: counted(98, 3*time.Millisecond)}, sample{latency: counted(2, 700*time.Millisecond)}
	require.Equal(t, latencyChart{Interval: pollInterval}, drawLatency([]sample{idle, idle}))

	c := drawLatency([]sample{fast, idle, slow, fast.merge(slow)})
	require.Equal(t, []string{"3.1 ms", "660 ms", "920 ms"}, []string{c.P50, c.P99, c.Max}, "joined samples merge their buckets")
	require.Equal(t, []string{"1 s", "100 ms", "10 ms", "1 ms"}, c.Ticks)
	require.Equal(t, "M0 0.0H240M0 13.3H240M0 26.7H240M0 40.0H240", c.Grid)
	require.Equal(t, "M0.0 33.5H60.0M120.0 2.4H180.0V33.5H240.0", c.LineP50, "the idle interval is a gap")

	c = drawLatency([]sample{fast, idle})
	require.Empty(t, c.P50+c.P99, "an earlier value is not shown as the current one")
	require.Equal(t, []string{"10 ms", "1 ms"}, c.Ticks)

	c = drawLatency([]sample{{latency: counted(1, 0)}, {latency: counted(1, 100*time.Hour)}})
	require.Equal(t, []string{"1000000 s", "1000 s", "1 s", "1 ms", "1 µs"}, c.Ticks, "the widest range")
	require.Equal(t, "1 ms", shortDuration(999*time.Microsecond))
}

// The page shows what an acquire of this process took, for the interval of its grant only.
func TestLatencyIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, all := simulate(t, 1)
		h := New(all[0], Options{})
		figure, tags := regexp.MustCompile(`(?s)id="latency">(.*?)</figure>`), regexp.MustCompile(`<[^>]*>`)
		time.Sleep(time.Second) // so that no step coincides with a sample
		afterNextSample := func() string {
			time.Sleep(pollInterval)
			found := figure.FindStringSubmatch(get(h, "/").Body.String())
			require.NotNil(t, found)
			return strings.Join(strings.Fields(tags.ReplaceAllString(found[1], "")), " ")
		}
		held, err := all[1].Acquire(t.Context(), "slow")
		require.NoError(t, err)
		require.Contains(t, afterNextSample(), "No data", "the grant was to another process")

		released := make(chan error)
		time.AfterFunc(700*time.Millisecond, func() { released <- held.Release(t.Context()) })
		_, err = all[0].Acquire(t.Context(), "slow")
		require.NoError(t, err)
		require.NoError(t, <-released)
		require.Contains(t, afterNextSample(), "p50 790 ms p99 790 ms", "the middle of the bucket")
		require.Contains(t, afterNextSample(), "no grants in the last 5 s")
	})
}
