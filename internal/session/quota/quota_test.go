package quota

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
)

// The rules that a name finds are those whose prefix it has, as one by one would find.
func TestQuotasAreFoundByPrefix(t *testing.T) {
	rng := testenv.Rand(t, 1)
	text := func(most int) string {
		b := make([]byte, rng.IntN(most+1))
		for i := range b {
			b[i] = "ab/"[rng.IntN(3)]
		}
		return string(b)
	}
	for range 300 {
		var quotas []locktype.Quota
		seen := map[locktype.Quota]bool{}
		for range 1 + rng.IntN(20) {
			q := locktype.Quota{Prefix: text(5), PerSession: rng.IntN(2) == 0, Holds: 1}
			if !seen[q] {
				seen[q] = true
				quotas = append(quotas, q)
			}
		}
		q := New(time.Now, quotas)
		s := q.NewAccount()
		for range 50 {
			name := text(8)
			var want, got []int
			for i := range quotas {
				if strings.HasPrefix(name, quotas[i].Prefix) {
					want = append(want, i)
				}
			}
			for _, h := range q.match(s, q.longestMatch(name), nil) {
				got = append(got, h.optionIndex)
				require.Equal(t, 1, h.numNames)
			}
			slices.Sort(got)
			require.Equal(t, want, got, "%q among %v", name, quotas)
		}
	}
}

// acquireAndRelease counts a call that waits, is granted, and is released.
func acquireAndRelease(q *Set, own Account, name string) error {
	x := Request{Account: own, Rule: q.RuleOf(name, nil)}
	if err := q.Admit(x, true); err != nil {
		return err
	}
	q.Granted(x)
	q.Release(x, false)
	return nil
}

// A call that keeps to its quotas takes no more memory than one that has none.
func TestQuotasTakeNoMemory(t *testing.T) {
	q := New(time.Now, []locktype.Quota{{Rate: 1e9}, {Prefix: "team/", Holds: 1e6, Waiters: 1e6}, {Prefix: "team/a/", PerSession: true, Holds: 1e6}})
	own := q.NewAccount()
	took := testing.AllocsPerRun(1000, func() {
		require.NoError(t, acquireAndRelease(q, own, "team/a/1"))
	})
	require.Zero(t, took)
	for _, use := range q.Usage(slices.Values([]Account{own})) {
		require.Zero(t, use.Holds+use.Waiters)
	}
}

// Tokens that are taken in advance bring no more than Burst and Rate say, and what is refused is allowed when it was said.
func TestQuotaRateIsKeptTo(t *testing.T) {
	rng := testenv.Rand(t, 1)
	for _, quota := range []locktype.Quota{{Rate: 1000, Burst: 1000}, {Rate: 3, Burst: 1}, {Rate: 0.5, Burst: 64}, {Rate: 1e5, Burst: 128}, {Rate: 2e5, Burst: 1e5}} {
		synctest.Test(t, func(t *testing.T) {
			q := New(time.Now, []locktype.Quota{quota})
			begun, let := time.Now(), 0
			call := func(k int) error {
				err := q.Admit(Request{Rule: 1, Names: []string{"a", "b", "c"}[:k]}, false)
				if err == nil {
					let += k
				}
				return err
			}
			for range 5000 {
				k := 1 + rng.IntN(min(3, quota.Burst))
				err := call(k)
				most := float64(quota.Burst) + quota.Rate*time.Since(begun).Seconds()
				require.LessOrEqual(t, float64(let), most+1e-6, "%+v", quota)
				if err == nil {
					if rng.IntN(500) == 0 {
						time.Sleep(time.Duration(rng.Int64N(int64(100e9 / quota.Rate))))
					}
					continue
				}
				var refused *locktype.QuotaError
				require.ErrorAs(t, err, &refused)
				time.Sleep(refused.RetryAfter)
				require.NoError(t, call(refused.Names), "%+v, after %v", quota, refused.RetryAfter)
			}
			require.GreaterOrEqual(t, let, 5000)
		})
	}
}

// BenchmarkQuotas is what quotas add to one acquire and its release, under the node's
// lock: three that are about the name, two of them with a rate, and a hundred that are
// not.
func BenchmarkQuotas(b *testing.B) {
	quotas := []locktype.Quota{
		{Rate: 1e9, Burst: 1e9, Holds: 1e6, Waiters: 1e6},
		{PerSession: true, Holds: 1e6, Waiters: 1e6},
		{Prefix: "team/", Rate: 1e9, Burst: 1e9, Holds: 1e6},
	}
	for i := range 100 {
		quotas = append(quotas, locktype.Quota{Prefix: fmt.Sprintf("team-%d/", i), Holds: 1})
	}
	names := make([]string, 1<<16)
	for i := range names {
		names[i] = fmt.Sprintf("team/%055d", i)
	}
	q := New(time.Now, quotas)
	own := q.NewAccount()
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if err := acquireAndRelease(q, own, names[i%len(names)]); err != nil {
			b.Fatal(err)
		}
	}
}
