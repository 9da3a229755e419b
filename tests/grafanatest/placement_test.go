package grafanatest

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestFailedDiskAlerts(t *testing.T) {
	testenv.SkipSlow(t)
	monitored(t, "one of three", testcluster.Discover(3), func(t *testing.T, m *monitor) {
		require.Zero(t, m.panel("Voters missing A"))
		victim := m.Voters()[1]
		dir := victim.Options.Dir
		require.NoError(t, os.Rename(dir, dir+".gone"))
		require.NoError(t, os.WriteFile(dir, nil, 0o600))
		m.run(6 * time.Minute)
		m.requireFiring("TooFewVoters")
		require.EqualValues(t, 2, m.panel("Voters missing A"))

		m.shutdown(victim)
		m.Delete(victim)
		m.start(m.Schedule())
		m.awaitHealthy()
		require.Zero(t, m.panel("Voters missing A"))
		m.requireResolved("TooFewVoters")
	})
}

func TestQuorumOnOneMachineAlerts(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMonitor(t, testcluster.Discover(3))
		m.Nodes[1].BootID = m.Nodes[0].BootID
		m.start(m.Nodes...)
		m.awaitHealthy()
		require.EqualValues(t, 1, m.panel("Quorum on one machine A"))
		m.run(5 * time.Minute)
		m.requireFiring() // an update may take that long

		m.repeatLastScrape(11 * time.Minute)
		m.requireFiring("QuorumOnOneMachine")
	})
}

func TestTooFewVotersBySamples(t *testing.T) {
	always := func(v float64) func(time.Duration) float64 { return func(time.Duration) float64 { return v } }
	// The pod votes for 20 s after each backoff of five minutes.
	crashLoop := func(at time.Duration) float64 {
		if at%(320*time.Second) < 20*time.Second {
			return 3
		}
		return 1
	}
	for _, c := range []struct {
		name        string
		ready       int // instances
		tooOld      int // of those
		voters      func(at time.Duration) float64
		wanted      float64
		shouldAlert bool
	}{
		{name: "crash loop", ready: 2, voters: crashLoop, wanted: 3, shouldAlert: true},
		{name: "one voter of three", ready: 3, voters: always(1), wanted: 3, shouldAlert: true},
		{name: "three voters of five", ready: 5, voters: always(3), wanted: 5, shouldAlert: true},
		{name: "four instances", ready: 4, voters: always(3), wanted: 3},
		{name: "one instance is too old to vote", ready: 3, tooOld: 1, voters: always(1), wanted: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newServer(t)
			for at := time.Duration(0); at < 12*time.Minute; at += scrapeInterval {
				s.now = s.now.Add(scrapeInterval)
				for i := range c.ready {
					maxLevel := 11.0
					if i < c.tooOld {
						maxLevel = 10
					}
					s.sample("quorumlock_ready", job, instance(uint64(i)), 1)
					s.sample("quorumlock_founded_timestamp_seconds", job, instance(uint64(i)), 1)
					s.sample("quorumlock_level", job, instance(uint64(i)), 11)
					s.sample("quorumlock_max_level", job, instance(uint64(i)), maxLevel)
				}
				s.sample("quorumlock_ready", job, "remote client", 1)
				s.sample("quorumlock_voters", job, instance(1), c.voters(at))
				s.sample("quorumlock_voters_wanted", job, instance(1), c.wanted)
			}
			fired, firing := s.evaluate(t)
			if c.shouldAlert {
				require.Equal(t, []string{"TooFewVoters"}, firing)
			} else {
				require.Empty(t, fired)
			}
		})
	}
}
