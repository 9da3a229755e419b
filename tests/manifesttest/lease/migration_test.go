//go:build lease

package main

import (
	"context"
	"fmt"
	"log"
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
	"github.com/quorumlock/quorumlock/locktest"
)

// underLease and version 2 of runVersion are the code of docs/MIGRATING.md.
func underLease(ctx context.Context, config leaderelection.LeaderElectionConfig, work func() error) error {
	campaign, release := context.WithCancel(context.Background()) // the Lease is renewed until work has returned
	leading := make(chan struct{})
	config.Callbacks.OnStartedLeading = func(context.Context) { close(leading) }
	config.Callbacks.OnStoppedLeading = func() {
		if campaign.Err() == nil {
			log.Fatal("the Lease is lost")
		}
	}
	var elector sync.WaitGroup
	elector.Go(func() { leaderelection.RunOrDie(campaign, config) })
	defer elector.Wait()
	defer release()
	select {
	case <-leading:
		return work()
	case <-time.After(2 * config.LeaseDuration): // the next candidate may have better access to the API server
	case <-ctx.Done():
	}
	return nil
}

// runVersion runs export as after one of the three rollouts.
func runVersion(ctx context.Context, version int, config leaderelection.LeaderElectionConfig, node *quorumlock.Node, export func(context.Context, *election.Term) error) error {
	switch version {
	case 1:
		for ctx.Err() == nil {
			_ = underLease(ctx, config, func() error { return export(ctx, nil) })
		}
		return ctx.Err()
	case 2:
		return election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
			return underLease(ctx, config, func() error { return export(ctx, term) })
		}, election.Retry(30*time.Second))
	default:
		return election.Run(ctx, node, "exporter", export)
	}
}

// A migration is three instances and a fake API server, on simulated time.
type migration struct {
	*locktest.Cluster
	server         *fake.FakeCoordinationV1
	leaders, terms atomic.Int32
	overlap        atomic.Bool
}

func newMigration(t *testing.T) *migration {
	m := &migration{Cluster: locktest.New(t, locktest.Config{Instances: 3}), server: &fake.FakeCoordinationV1{Fake: new(clienttest.Fake)}}
	m.server.AddReactor("*", "*", clienttest.ObjectReaction(clienttest.NewObjectTracker(scheme.Scheme, scheme.Codecs.UniversalDecoder())))
	return m
}

func (m *migration) export(ctx context.Context, _ *election.Term) error {
	m.terms.Add(1)
	if m.leaders.Add(1) > 1 {
		m.overlap.Store(true)
	}
	<-ctx.Done()
	time.Sleep(25 * time.Second) // the work takes longer to stop than the Lease lasts
	m.leaders.Add(-1)
	return nil
}

// start runs a version at an instance, and gives it time to campaign.
func (m *migration) start(t *testing.T, instance uint64, version int) (stop func()) {
	config := leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta: meta.ObjectMeta{Namespace: "default", Name: "exporter"}, Client: m.server,
			LockConfig: resourcelock.ResourceLockConfig{Identity: fmt.Sprint(instance)},
		},
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second, ReleaseOnCancel: true,
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- runVersion(ctx, version, config, m.Node(instance), m.export) }()
	t.Cleanup(func() { require.ErrorIs(t, <-done, context.Canceled) })
	time.Sleep(3 * time.Second)
	return stop
}

// Consecutive versions hand over in either direction, and a skipped version gives two leaders.
func TestMigration(t *testing.T) {
	for _, c := range []struct {
		from, to        int
		cutOff, overlap bool
	}{{from: 1, to: 2}, {from: 2, to: 3}, {from: 3, to: 2}, {from: 2, to: 1}, {from: 2, to: 2, cutOff: true}, {from: 1, to: 3, overlap: true}} {
		t.Run(fmt.Sprint(c.from, " to ", c.to), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMigration(t)
				stop := m.start(t, 1, c.from)
				m.start(t, 2, c.to)
				if c.cutOff {
					m.Isolate(1)
				} else {
					stop()
				}
				time.Sleep(40 * time.Second)
				require.EqualValues(t, 2, m.terms.Load())
				require.Equal(t, c.overlap, m.overlap.Load())
			})
		})
	}
}
