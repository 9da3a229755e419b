package grafanatest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
	"github.com/quorumlock/quorumlock/metrics"
)

const tenantCount = 12

// tenants is the program of a spread. Each field makes one of its functions fail.
type tenants struct{ listFails, keyFails, healthFails atomic.Bool }

func errorIf(fails *atomic.Bool) error {
	if fails.Load() {
		return errors.New("no database")
	}
	return nil
}

func (p *tenants) list(context.Context) (keys []string, _ error) {
	for i := range tenantCount {
		keys = append(keys, fmt.Sprint(i))
	}
	return keys, errorIf(&p.listFails)
}

func (p *tenants) lead(ctx context.Context, key string, _ *election.Term) error {
	for key == "0" && ctx.Err() == nil {
		if err := errorIf(&p.keyFails); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	<-ctx.Done()
	return nil
}

func (p *tenants) run(ctx context.Context, node *quorumlock.Node) error {
	check := func(context.Context) error { return errorIf(&p.healthFails) }
	return election.Spread(ctx, node, "tenant/", p.list, p.lead, election.Health(check, time.Second))
}

// withSpread runs a test on two pods, once they run all keys.
func withSpread(t *testing.T, test func(*testing.T, *monitor, *tenants)) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		m, program := newMonitor(t, testcluster.Discover(2)), new(tenants)
		m.job = program.run
		m.start(m.Nodes...)
		m.awaitHealthy()
		m.run(scrapeInterval)
		require.EqualValues(t, tenantCount, m.panel("Spread keys A"))
		test(t, m, program)
	})
}

func TestSpreadAlerts(t *testing.T) {
	for alert, c := range map[string]struct {
		fault func(*tenants) *atomic.Bool
		after time.Duration
		panel string
		shows float64
	}{
		"SpreadLeaderless":  {func(p *tenants) *atomic.Bool { return &p.healthFails }, 5 * time.Minute, "Spread keys not running A", tenantCount},
		"SpreadFailing":     {func(p *tenants) *atomic.Bool { return &p.keyFails }, 15 * time.Minute, "Spread keys not running B", 1},
		"SpreadListFailing": {func(p *tenants) *atomic.Bool { return &p.listFails }, 15 * time.Minute, "Spread failures B", 2},
	} {
		t.Run(alert, func(t *testing.T) {
			withSpread(t, func(t *testing.T, m *monitor, program *tenants) {
				c.fault(program).Store(true)
				m.run(time.Minute)
				require.Equal(t, c.shows, m.panel(c.panel))
				m.repeatLastScrape(c.after - 2*time.Minute)
				m.requireFiring()
				m.repeatLastScrape(2 * time.Minute)
				m.requireFiring(alert)
			})
		})
	}
}

func TestShortOutageOfASpreadFiresNothing(t *testing.T) {
	withSpread(t, func(t *testing.T, m *monitor, program *tenants) {
		for _, fails := range []bool{true, false} {
			program.listFails.Store(fails)
			program.keyFails.Store(fails)
			program.healthFails.Store(fails)
			m.run(90 * time.Second)
		}
		m.requireResolved()
	})
}

func TestRollingUpdateOfASpreadFiresNothing(t *testing.T) {
	withSpread(t, func(t *testing.T, m *monitor, _ *tenants) {
		m.update()
		m.awaitHealthy()
		require.EqualValues(t, tenantCount, m.panel("Spread keys A"))
		// So no update can be long enough to fire an alert.
		for _, metric := range []string{"keys_leaderless", "keys_failing", "list_failing"} {
			require.Empty(t, m.server.query(t, "quorumlock_spread_"+metric+" > 0"), metric)
		}
		m.requireResolved()
	})
}

// A key that moves is reported by neither pod for a moment, which must not restart the wait.
func TestFailingKeyAlertsAcrossMoves(t *testing.T) {
	s := newServer(t)
	for scrape := range int(16 * time.Minute / scrapeInterval) {
		s.now = s.now.Add(scrapeInterval)
		var failing [2]float64
		if isMoving := scrape%20 == 19; !isMoving {
			failing[scrape/20%2] = 1
		}
		for pod, keys := range failing {
			s.sample("quorumlock_ready", job, instance(uint64(pod)), 1)
			s.sample("quorumlock_spread_keys_failing", job, instance(uint64(pod)), keys, "name", "tenant/")
		}
	}
	_, firing := s.evaluate(t)
	require.Equal(t, []string{"SpreadFailing"}, firing)
}

func TestDeadlyKeyIsALabel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const key = "a \"b\"\n{c}\\ é" // the application's text
		n := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		for label, constant := range map[string]client.Labels{"key": nil, "exported_key": {"key": "the program's"}} {
			s, registry := newServer(t), client.NewPedanticRegistry()
			client.WrapRegistererWith(constant, registry).MustRegister(metrics.New(n))
			for _, deadly := range []string{"", key, "", "other"} {
				door.Elections(n).Spreads.Update("tenant/", func(stats *quorumlock.SpreadStats) { stats.DeadlyKey = deadly })
				s.scrape(t, job, map[string]client.Gatherer{instance(1): registry}, func() {})
			}
			const selector = `quorumlock_spread_deadly_key{name="tenant/"}`
			require.Equal(t, []string{key, "other"}, s.labelValues(t, selector, label))
			for _, one := range s.query(t, "count_over_time("+selector+"[1h])") {
				require.EqualValues(t, 1, one.Floats[len(one.Floats)-1].F, "the series must end with its cause")
			}
		}
	})
}
