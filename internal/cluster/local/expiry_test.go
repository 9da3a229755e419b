package local

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

// However long a ttl is, a lease is found to be over soon enough: the leader may have
// died together with the holder, and the next one counts a whole lease. And however
// late a look is in an ordinary process, it is not taken for a stall.
func TestLookEvery(t *testing.T) {
	for _, election := range []time.Duration{limits.MinElectionTimeout, time.Second, 7 * time.Second} {
		require.Equal(t, election/5, CheckInterval(election, 0))
		require.Equal(t, election/10, CheckInterval(election, limits.MinTTLElectionTimeouts*election))
		for ttl := limits.MinTTLElectionTimeouts * election; ttl <= limits.MaxTTL; ttl += ttl / 8 {
			every := CheckInterval(election, ttl)
			if every < election/10 || every > election/5 {
				t.Fatalf("ttl %v, election timeout %v: a look each %v", ttl, election, every)
			}
			if every > max(sessions.Lease(ttl)/40, election/10) {
				t.Fatalf("ttl %v, election timeout %v: a look each %v", ttl, election, every)
			}
			// At the shortest ttl, election and lease are all of it.
			if free := election + sessions.Lease(ttl) + every; free > ttl+election/10 {
				t.Fatalf("ttl %v, election timeout %v: free after %v", ttl, election, free)
			}
		}
	}
}

func TestOnlyAStarvedLeaderOfManyClientsScansLessOften(t *testing.T) {
	pause := func(delay time.Duration, clients int) time.Duration {
		scheduling := proc.NewSchedulingMeter(func() time.Duration { return delay })
		scheduling.Probe()
		return scanPause(time.Second, scheduling, clients)
	}
	require.Zero(t, pause(time.Millisecond, protocol.CrowdSize))
	require.Zero(t, pause(time.Second, protocol.CrowdSize-1))
	require.Equal(t, 320*time.Millisecond, pause(40*time.Millisecond, protocol.CrowdSize))
	require.Equal(t, 500*time.Millisecond, pause(time.Second, protocol.CrowdSize))
}
