package timing

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

func envWith(election time.Duration, short proc.DiscoveryTimes) *proc.Env {
	return &proc.Env{Config: proc.Config{ElectionTimeout: election, Discovery: short}}
}

// Instances of the last release rely on these values.
func TestReleasedDurations(t *testing.T) {
	times := Derive(envWith(time.Second, proc.DiscoveryTimes{}))
	require.Equal(t, 30*time.Second, times.AnswerAge)
	require.Equal(t, 8*time.Second, times.ShortGap)
	require.Equal(t, 9*time.Second, times.MaxPause)
	require.Equal(t, 30*time.Second, times.Confirmation)
	require.Equal(t, 65*time.Second, times.StopTime)
	require.Equal(t, 3*time.Second, MaxRecordLag)
	require.Equal(t, time.Minute, WitnessesListed)
}

func TestDurationsKeepTheirOrder(t *testing.T) {
	const testUnit = 50 * time.Millisecond
	for name, env := range map[string]*proc.Env{
		"a short election timeout": envWith(100*time.Millisecond, proc.DiscoveryTimes{}),
		"a second":                 envWith(time.Second, proc.DiscoveryTimes{}),
		"a long election timeout":  envWith(time.Minute, proc.DiscoveryTimes{}),
		"locktest":                 envWith(testUnit, proc.DiscoveryTimes{Unit: testUnit, AnswerAge: testUnit}),
	} {
		t.Run(name, func(t *testing.T) {
			times := Derive(env)
			require.Less(t, times.ShortGap, env.Discovery.MinGrace(), "a new cluster could grant locks in a short gap")
			require.Less(t, times.MaxPause, env.MaxRemoteTTL(), "a new cluster could grant locks during a pause")
			require.Less(t, SteadyListPolls*times.SteadyPoll, times.Confirmation/2, "a steady replica would call all instances")
			if env.Discovery.AnswerAge == 0 {
				require.LessOrEqual(t, MaxAnswerAge+times.Confirmation*8/7, times.StopTime, "a dropped replica with a slow clock could still serve")
				require.Less(t, times.Unreachable+times.MaxPause, times.StopTime, "a dropped replica could still serve after its last report")
			}
			require.Less(t, times.ReportDue, times.MaxPause, "a steady instance would count as paused")
			require.Less(t, times.ReportDue, times.Settle, "an instance would agree to a founding between two reports of its leader")
			require.Less(t, times.ReportDue, times.Unreachable, "a steady instance would count as unreachable")
		})
	}
}
