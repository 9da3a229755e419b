package discovery_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// upOn starts an instance for each letter, which names its machine.
func upOn(t *testing.T, machines string, changes ...func(*quorumlock.Options)) *testcluster.Cluster {
	d := testcluster.New(t, testcluster.Discover(len(machines)), changes...)
	for i, in := range d.Nodes {
		in.BootID = machines[i : i+1]
	}
	return d.Up().Settle()
}

func TestQuorumOnOneMachineWarnsAtEveryInstance(t *testing.T) {
	for machines, warning := range map[string]string{
		"aa":    "",
		"abc":   "",
		"aabc":  "", // one of the two instances on a machine does not vote
		"aabbc": "",
		"aab":   "one machine hosts 2 of the 3 voters",
		"aaaa":  "one machine hosts 3 of the 3 voters",
		"aaabc": "one machine hosts 3 of the 5 voters",
	} {
		t.Run(machines, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := upOn(t, machines)
				require.NoError(t, d.CheckHealthy())
				for _, in := range d.Nodes {
					require.Equal(t, warning != "", in.Status().QuorumOnOneMachine)
					problem, _, _ := strings.Cut(in.Warnings(), ",")
					require.Equal(t, warning, problem)
				}
			})
		})
	}
}

func TestWarningOfOneMachineEndsWithAThirdMachine(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		log := new(testenv.Lines)
		d := upOn(t, "aab", func(o *quorumlock.Options) { o.Logger = log.Logger() })
		warning := d.Nodes[2].Warnings()
		require.Contains(t, warning, d.Nodes[0].Address)
		require.Contains(t, warning, d.Nodes[1].Address)
		require.NotContains(t, warning, d.Nodes[2].Address)

		const line = `level=WARN msg="one machine hosts a quorum"`
		require.NotContains(t, log.String(), line, "it may be a step of an update")
		time.Sleep(2 * time.Minute)
		require.Equal(t, len(d.Nodes), strings.Count(log.String(), line))

		d.Add(1)
		testenv.Await(t, 2*time.Minute, func() error {
			for _, in := range d.Nodes {
				if warnings := in.Warnings(); warnings != "" {
					return fmt.Errorf("%s: %s", in.Name, warnings)
				}
			}
			return d.CheckHealthy()
		})
	})
}

func TestLocktestHasNoWarningOfOneMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3})
		time.Sleep(3 * time.Second)
		for _, id := range c.Replicas() {
			s := c.Node(id).Status()
			require.Len(t, s.Voters, 3)
			require.Empty(t, s.Warnings)
		}
	})
}
