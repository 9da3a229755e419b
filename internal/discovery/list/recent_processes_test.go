package list

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func TestPromiseForbidsAnAnswerFromTheRestart(t *testing.T) {
	const promisedAt = time.Hour
	for _, tt := range []struct {
		name    string
		list    *List
		forbids bool
	}{
		{"the answer names the process", listOf(promisedAt, 1, 2), false},
		{"the answer may be cached", listOf(promisedAt+timing.MaxAnswerAge-1, 1), true},
		{"the answer cannot be cached", listOf(promisedAt+timing.MaxAnswerAge, 1), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := make(RecentProcesses)
			all.Add(addr(2), Promised, promisedAt)
			require.Equal(t, tt.forbids, len(all.HiddenBy(tt.list)) > 0)
		})
	}
}

func TestOriginsOfOneAddressStayApart(t *testing.T) {
	cached := listOf(timing.MaxAnswerAge, 1)
	all := make(RecentProcesses)
	require.True(t, all.Add(addr(2), OtherCluster, 2*time.Second))
	require.True(t, all.Add(addr(2), Promised, time.Second), "the later entry has another origin")
	require.False(t, all.Add(addr(2), OtherCluster, time.Second))
	require.Equal(t, map[string]time.Duration{addr(2): 2 * time.Second}, all.ListedAt())
	require.Equal(t, map[string]time.Duration{addr(2): time.Second}, all.From(Promised).ListedAt())
	require.Equal(t, addrs(2), all.HiddenBy(cached))

	all.Remove(addr(2), OtherCluster)
	require.Equal(t, addrs(2), all.HiddenBy(cached), "the promise still binds")
	all.DropExpired(cached)
	require.Len(t, all, 1)
	all.DropExpired(listOf(timing.MaxAnswerAge+time.Second, 1))
	require.Empty(t, all)
}

func TestLatestTimeOfAnAddressCounts(t *testing.T) {
	origins := []Origin{Promised, Recorded, OtherCluster}
	all := make(RecentProcesses)
	want := make(map[string]time.Duration)
	for host := range 30 { // a map gives the origins of an address in any order
		for i := range origins {
			all.Add(addr(host), origins[(host+i)%len(origins)], time.Duration(i)*time.Second)
		}
		want[addr(host)] = 2 * time.Second
	}
	require.Equal(t, want, all.ListedAt())
}

// A time from the record of the former process is before the start of this process.
func TestRecordedTimeMayBeNegative(t *testing.T) {
	all := make(RecentProcesses)
	require.True(t, all.Add(addr(2), Recorded, -time.Second))
	require.Equal(t, map[string]time.Duration{addr(2): -time.Second}, all.ListedAt())
}
