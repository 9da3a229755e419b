package metrics_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/metrics"
)

func TestElectionUnderConstantLabels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := locktest.New(t, locktest.Config{Replicas: 1}).Node(1)
		collector := metrics.New(n) // shared by all registries below
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		leading := make(chan struct{})
		running.Go(func() {
			_ = election.Run(ctx, n, "mailer", func(ctx context.Context, _ *election.Term) error {
				close(leading)
				<-ctx.Done()
				return nil
			})
		})
		<-leading

		for want, wrappers := range map[string][]prometheus.Labels{
			`name="mailer"`:                   nil,
			`app="a",name="mailer"`:           {{"app": "a"}},
			`exported_name="mailer",name="a"`: {{"name": "a"}},
			`exported_exported_name="mailer",exported_name="b",name="a"`: {{"name": "a"}, {"exported_name": "b"}},
		} {
			registry := prometheus.NewPedanticRegistry()
			var registerer prometheus.Registerer = registry
			for _, labels := range wrappers {
				registerer = prometheus.WrapRegistererWith(labels, registerer)
			}
			require.NoError(t, registerer.Register(collector))
			require.NoError(t, testutil.GatherAndCompare(registry, strings.NewReader(`
# HELP quorumlock_election_leading 1 if this process leads an election of election.Run.
# TYPE quorumlock_election_leading gauge
quorumlock_election_leading{`+want+`} 1
`), "quorumlock_election_leading"))
			require.True(t, registerer.Unregister(collector))
		}
	})
}
