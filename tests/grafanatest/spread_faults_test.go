package grafanatest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The ranges of the alerts depend on the durations of election.Spread. These tests run real spreads, so that they fail if the
// two drift apart.

// withWork runs a test on three pods that share a spread. A key whose work returns nil goes on running.
func withWork(t *testing.T, work func(ctx context.Context, n *quorumlock.Node, key string) error, test func(*monitor)) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMonitor(t, testcluster.Peers(3))
		m.job = func(ctx context.Context, n *quorumlock.Node) error {
			return election.Spread(ctx, n, "tenant/", new(tenants).list, func(ctx context.Context, key string, _ *election.Term) error {
				if err := work(ctx, n, key); err != nil {
					return err
				}
				<-ctx.Done()
				return nil
			})
		}
		m.start(m.Nodes...)
		m.awaitHealthy()
		test(m)
	})
}

func TestPodOnWhichNoKeyWorksAlerts(t *testing.T) {
	// A slow failure makes the pod hold each key that it tries for that long.
	for _, failsAfter := range []time.Duration{0, 280 * time.Second} {
		t.Run(failsAfter.String(), func(t *testing.T) {
			var broken atomic.Pointer[quorumlock.Node]
			withWork(t, func(ctx context.Context, n *quorumlock.Node, _ string) error {
				for n != broken.Load() && ctx.Err() == nil {
					select {
					case <-ctx.Done():
					case <-time.After(5 * time.Second):
					}
				}
				return failAfter(ctx, failsAfter)
			}, func(m *monitor) {
				m.run(time.Minute)
				broken.Store(m.Nodes[0].Node)
				m.run(22*time.Minute + 5*failsAfter) // the pod gives up its keys, and the alert begins
				m.run(10 * time.Minute)
				m.requireFiring("SpreadProcessFailing")
				m.server.recordAlerts(m.t)
				count := m.server.query(m.t, `count_over_time(ALERTS{alertname="QuorumlockSpreadProcessFailing"}[10m])`)
				require.Len(m.t, count, 1)
				require.Equal(m.t, m.Nodes[0].Name, count[0].Metric.Get("instance"))
				require.EqualValues(m.t, 10*time.Minute/scrapeInterval, count[0].Floats[len(count[0].Floats)-1].F, "it must not flap")
			})
		})
	}
}

// failAfter returns an error after d, or nil if ctx ends first.
func failAfter(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	if ctx.Err() != nil {
		return nil
	}
	return errors.New("no route to the database")
}

func TestKeyThatFailsSlowlyAlerts(t *testing.T) {
	withWork(t, func(ctx context.Context, _ *quorumlock.Node, key string) error {
		if key != "0" {
			return nil
		}
		return failAfter(ctx, 127*time.Second)
	}, func(m *monitor) {
		m.run(22 * time.Minute)
		m.requireFiring("SpreadFailing")
	})
}

func TestOutageOfAllKeysPages(t *testing.T) {
	var isDown atomic.Bool
	isDown.Store(true)
	withWork(t, func(context.Context, *quorumlock.Node, string) error { return errorIf(&isDown) }, func(m *monitor) {
		m.run(6 * time.Minute)
		m.requireFiring("SpreadManyFailing")
		isDown.Store(false)
		m.run(5 * time.Minute)
		m.requireFiring()
	})
}

func TestAlertNamesOnlyTheKeyThatKillsItsPods(t *testing.T) {
	var doomed atomic.Pointer[quorumlock.Node]
	withWork(t, func(_ context.Context, n *quorumlock.Node, key string) error {
		if key == "0" {
			doomed.Store(n)
		}
		return nil
	}, func(m *monitor) {
		for end := time.Now().Add(20 * time.Minute); time.Now().Before(end); {
			m.run(5 * time.Second)
			node := doomed.Swap(nil)
			if i := slices.IndexFunc(m.Nodes, func(n *testcluster.Node) bool { return n.Node == node }); i >= 0 {
				m.Crash(m.Nodes[i])
				m.resign[m.Nodes[i]]()
				m.run(20 * time.Second)
				m.start(m.Nodes[i])
			}
		}
		m.server.recordAlerts(m.t)
		require.Equal(m.t, []string{"0"}, m.server.labelValues(m.t, `ALERTS{alertname="QuorumlockSpreadDeadlyKey"}`, "key"))
		_, firing := m.server.evaluate(m.t)
		require.Contains(m.t, firing, "SpreadDeadlyKey")
	})
}
