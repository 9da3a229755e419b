package grafanatest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// dailyAt plans a run at this time after each midnight. A test begins at midnight.
type dailyAt time.Duration

func (d dailyAt) Next(t time.Time) time.Time {
	return election.Every(24 * time.Hour).Next(t.Add(-time.Duration(d))).Add(time.Duration(d))
}

// A jobMonitor follows a job whose runs take five seconds.
type jobMonitor struct {
	*monitor
	worker    atomic.Pointer[quorumlock.Node] // of the last attempt
	successes atomic.Int32
	before    func(second int) error // if not nil, it begins each attempt, and gets the planned time
}

func (m *jobMonitor) use(schedule election.Schedule, opts ...election.Option) {
	m.job = func(ctx context.Context, node *quorumlock.Node) error {
		return election.Cron(ctx, node, "report", schedule, func(ctx context.Context, planned time.Time, _ fencing.Token) error {
			m.worker.Store(node)
			if m.before != nil {
				if err := m.before(int(planned.Sub(planned.Truncate(time.Hour)).Seconds())); err != nil {
					return err
				}
			}
			select {
			case <-time.After(5 * time.Second):
				m.successes.Add(1)
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}, opts...)
	}
}

func (m *jobMonitor) runUntil(second int) {
	m.run(time.Until(m.server.start.Add(time.Duration(second) * time.Second)))
}

// replaceAll deletes all pods with their directories, and starts new pods at the given second.
func (m *jobMonitor) replaceAll(second int) {
	for _, n := range m.Running() {
		m.resign[n]()
	}
	for _, n := range m.Running() {
		n.Stop()
		m.Delete(n)
	}
	m.runUntil(second)
	m.start(m.Schedule(), m.Schedule())
}

// interrupt replaces the pod that has begun the run of second 60.
func (m *jobMonitor) interrupt() { m.replaceWorkerAt(62) }

// replaceWorkerAt replaces the pod that has begun the last attempt before the given second.
func (m *jobMonitor) replaceWorkerAt(second int) {
	m.start(m.Schedule())
	m.runUntil(second)
	for _, n := range m.Running() {
		if n.Node == m.worker.Load() {
			m.shutdown(n)
			m.Delete(n)
		}
	}
}

// Each case begins with a first deployment of two pods, and lasts for 230 s.
func TestJobAlertsReportOnlyLostRuns(t *testing.T) {
	testenv.SkipSlow(t)
	daily, frequent := dailyAt(time.Minute), election.Every(80*time.Second)
	for name, c := range map[string]struct {
		schedule  election.Schedule
		opts      []election.Option
		before    func(second int) error
		event     func(*jobMonitor)
		successes int32
		alerts    []string
	}{
		"a first deployment": {schedule: daily, successes: 1, event: func(*jobMonitor) {}},
		"a rolling update": {schedule: daily, successes: 1, event: func(m *jobMonitor) {
			m.runUntil(70)
			m.update()
		}},
		"a moved schedule": {schedule: daily, successes: 1, event: func(m *jobMonitor) {
			m.runUntil(100)
			m.use(dailyAt(90 * time.Second))
			m.update()
		}},
		"all pods restart after a success that was never scraped": {schedule: frequent, successes: 2, alerts: []string{"ClusterReplaced"}, event: func(m *jobMonitor) {
			m.runUntil(167)
			m.replaceAll(185)
		}},
		"all pods are down when a run is due": {schedule: frequent, successes: 1, alerts: []string{"Down", "ClusterReplaced", "JobSkipped"}, event: func(m *jobMonitor) {
			m.runUntil(125)
			m.replaceAll(185)
		}},
		"all pods restart twice, and the second pods export no success": {schedule: frequent, successes: 2, alerts: []string{"ClusterReplaced"}, event: func(m *jobMonitor) {
			m.runUntil(110)
			m.replaceAll(110)
			m.runUntil(162)
			m.replaceAll(170)
		}},
		"an interrupted run": {schedule: daily, event: (*jobMonitor).interrupt, opts: []election.Option{election.Drain(0)}, alerts: []string{"JobFailed"}},
		"a drained run":      {schedule: daily, event: (*jobMonitor).interrupt, successes: 1},
		"a retried run":      {schedule: daily, event: (*jobMonitor).interrupt, successes: 1, opts: []election.Option{election.AtLeastOnce(), election.StartingDeadline(time.Hour), election.Drain(0)}},
		// In both cases, the pod that finds the loss stops before its next scrape.
		"a skipped run": {schedule: election.Every(50 * time.Second), successes: 3, alerts: []string{"JobSkipped"},
			before: func(second int) error {
				if second == 50 {
					time.Sleep(98 * time.Second)
				}
				return nil
			},
			event: func(m *jobMonitor) { m.replaceWorkerAt(156) },
		},
		"a run that is given up": {schedule: frequent, opts: []election.Option{election.AtLeastOnce(), election.Drain(0)}, successes: 2, alerts: []string{"JobFailed"},
			before: func(second int) error {
				if second == 80 {
					return errors.New("the database is down")
				}
				return nil
			},
			event: func(m *jobMonitor) { m.replaceWorkerAt(163) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &jobMonitor{monitor: newMonitor(t, testcluster.Discover(2)), before: c.before}
				m.use(c.schedule, c.opts...)
				m.start(m.Nodes...)
				m.awaitHealthy()
				c.event(m)
				m.runUntil(230)
				require.Equal(t, c.successes, m.successes.Load())
				fired, _ := m.server.evaluate(t)
				require.ElementsMatch(t, c.alerts, fired)
				if len(c.alerts) == 0 {
					m.requireResolved()
				}
			})
		})
	}
}
