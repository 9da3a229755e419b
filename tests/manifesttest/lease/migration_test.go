//go:build lease

package main

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/kubernetes/typed/coordination/v1/fake"
	clienttest "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// underLease and version 2 of runVersion are the code of docs/MIGRATING.md.
func underLease(ctx context.Context, config leaderelection.LeaderElectionConfig, work func() error) error {
	var elector sync.WaitGroup
	defer elector.Wait()
	campaign, stop := context.WithCancel(context.Background()) // the Lease is renewed until work has returned
	defer stop()
	config.ReleaseOnCancel = false // a hanging release would delay OnStoppedLeading until after the Lease has expired
	config.WatchDog = nil          // its health check would fail in a former leader
	leading := make(chan struct{})
	config.Callbacks.OnStartedLeading = func(context.Context) { close(leading) }
	config.Callbacks.OnStoppedLeading = func() {
		if campaign.Err() == nil {
			log.Fatal("the Lease is lost")
		}
	}
	elector.Go(func() { leaderelection.RunOrDie(campaign, config) })
	select {
	case <-leading:
		return work()
	case <-ctx.Done():
		return fmt.Errorf("wait for the Lease: %w", ctx.Err())
	}
}

// runVersion runs export as after one of the three rollouts.
func runVersion(ctx context.Context, version int, config leaderelection.LeaderElectionConfig, node *quorumlock.Node, export func(context.Context, *election.Term) error) error {
	switch version {
	case 1:
		return underLease(ctx, config, func() error { return export(ctx, nil) })
	case 2:
		return election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
			wait, cancel := context.WithTimeout(ctx, 2*config.LeaseDuration) // then let another pod try to reach the API server
			defer cancel()
			return underLease(wait, config, func() error { return export(ctx, term) })
		}, election.Retry(config.LeaseDuration), election.PreferNewest())
	default:
		return election.Run(ctx, node, "exporter", export)
	}
}

// settleTime covers a slow stop, the Lease's expiry, and a timeout of its successor.
const settleTime = 100 * time.Second

// A migration is three replicas and a fake API server, on simulated time.
type migration struct {
	*locktest.Cluster
	server         *fake.FakeCoordinationV1
	fatal          chan struct{}
	leaders, terms atomic.Int32
	overlap        atomic.Bool
}

func newMigration(t *testing.T) *migration {
	m := &migration{
		Cluster: locktest.New(t, locktest.Config{Replicas: 3, Seed: testenv.Seed(t)}),
		server:  &fake.FakeCoordinationV1{Fake: new(clienttest.Fake)},
		fatal:   make(chan struct{}, 1),
	}
	m.server.AddReactor("*", "*", clienttest.ObjectReaction(clienttest.NewObjectTracker(scheme.Scheme, scheme.Codecs.UniversalDecoder())))
	logger, output := slog.Default(), log.Writer()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	log.SetOutput(m)
	t.Cleanup(func() {
		slog.SetDefault(logger)
		log.SetOutput(output)
	})
	return m
}

// Write makes log.Fatal end the leader's work instead of the test.
func (m *migration) Write([]byte) (int, error) {
	m.fatal <- struct{}{}
	runtime.Goexit()
	return 0, nil
}

func (m *migration) export(ctx context.Context, _ *election.Term) error {
	m.terms.Add(1)
	if m.leaders.Add(1) > 1 {
		m.overlap.Store(true)
	}
	defer m.leaders.Add(-1)
	select {
	case <-m.fatal:
		return election.ErrStop
	case <-ctx.Done():
		time.Sleep(25 * time.Second) // the work takes longer to stop than the Lease lasts
		return nil
	}
}

// A process runs one version. It is also its own Lease client, whose requests can hang.
type process struct {
	resourcelock.Interface
	hangs    atomic.Bool
	watchdog *leaderelection.HealthzAdaptor
	stop     context.CancelFunc
}

func (p *process) Get(ctx context.Context) (*resourcelock.LeaderElectionRecord, []byte, error) {
	if p.hangs.Load() {
		<-ctx.Done()
		return nil, nil, ctx.Err()
	}
	return p.Interface.Get(ctx)
}

func (p *process) Update(ctx context.Context, record resourcelock.LeaderElectionRecord) error {
	if p.hangs.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return p.Interface.Update(ctx, record)
}

// start runs a version at a replica, and gives it time to campaign.
func (m *migration) start(t *testing.T, replica uint64, version int, hangs bool) *process {
	ctx, stop := context.WithCancel(t.Context())
	p := &process{stop: stop, watchdog: leaderelection.NewLeaderHealthzAdaptor(0), Interface: &resourcelock.LeaseLock{
		LeaseMeta: meta.ObjectMeta{Namespace: "default", Name: "exporter"}, Client: m.server,
		LockConfig: resourcelock.ResourceLockConfig{Identity: fmt.Sprint(replica)},
	}}
	p.hangs.Store(hangs)
	config := leaderelection.LeaderElectionConfig{
		Lock: p, LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		ReleaseOnCancel: true, WatchDog: p.watchdog,
	}
	var running sync.WaitGroup
	running.Go(func() { _ = runVersion(ctx, version, config, m.Node(replica), m.export) })
	t.Cleanup(running.Wait)
	time.Sleep(3 * time.Second)
	return p
}

// Consecutive versions hand over in either direction, and a skipped version gives two leaders.
func TestMigration(t *testing.T) {
	const stops, isCutOff, losesLease = "stops", "is cut off", "loses the Lease"
	for _, c := range []struct {
		from, to int
		event    string
		overlap  bool
	}{
		{1, 1, stops, false}, {1, 2, stops, false}, {2, 2, stops, false}, {2, 3, stops, false}, {3, 2, stops, false}, {2, 1, stops, false},
		{2, 2, isCutOff, false},
		{1, 1, losesLease, false}, {1, 2, losesLease, false}, {2, 1, losesLease, false}, {2, 3, losesLease, false},
		{1, 3, stops, true},
	} {
		t.Run(fmt.Sprintf("%d %s beside %d", c.from, c.event, c.to), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMigration(t)
				leader := m.start(t, 1, c.from, false)
				m.start(t, 2, c.to, false)
				time.Sleep(settleTime)
				switch c.event {
				case stops:
					leader.stop()
				case isCutOff:
					m.Isolate(1)
				case losesLease:
					leader.hangs.Store(true)
				}
				time.Sleep(settleTime)
				require.Equal(t, c.overlap, m.overlap.Load())
				require.EqualValues(t, 2, m.terms.Load())
				require.EqualValues(t, 1, m.leaders.Load())
				require.NoError(t, leader.watchdog.Check(nil))
			})
		})
	}
}

func TestCandidateWithoutAPIServerFailsAndYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMigration(t)
		m.start(t, 1, 2, true)
		m.start(t, 2, 2, false)
		require.Zero(t, m.terms.Load())
		time.Sleep(settleTime)
		require.EqualValues(t, 1, m.terms.Load())
		require.EqualValues(t, 1, m.Node(1).Stats().Elections["exporter"].Failures)
	})
}
