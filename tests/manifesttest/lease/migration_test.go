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
	leases "k8s.io/api/coordination/v1"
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

// runVersion runs export as after one of the three rollouts of docs/MIGRATING.md.
func runVersion(ctx context.Context, version int, config leaderelection.LeaderElectionConfig, node *quorumlock.Node, export func(context.Context, *election.Term) error) {
	switch version {
	case 1:
		config.Callbacks.OnStartedLeading = func(ctx context.Context) { _ = export(ctx, nil) }
		leaderelection.RunOrDie(ctx, config)
	case 2:
		config.Callbacks.OnStartedLeading = func(ctx context.Context) { // ctx ends with the Lease
			err := election.Run(ctx, node, "exporter", export, election.Retry(30*time.Second))
			if ctx.Err() == nil {
				log.Fatal(err) // or this process would keep the Lease and do nothing
			}
		}
		leaderelection.RunOrDie(ctx, config)
	case 3:
		_ = election.Run(ctx, node, "exporter", export)
	}
}

// Consecutive versions hand over in either direction, and a skipped version gives two leaders.
func TestMigration(t *testing.T) {
	for _, c := range []struct {
		from, to int
		overlap  bool
	}{{1, 2, false}, {2, 3, false}, {3, 2, false}, {2, 1, false}, {1, 3, true}} {
		t.Run(fmt.Sprint(c.from, " to ", c.to), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { require.Equal(t, c.overlap, leadersOverlap(t, c.from, c.to)) })
		})
	}
}

// leadersOverlap replaces a leader of one version by a process of another.
func leadersOverlap(t *testing.T, from, to int) bool {
	cluster := locktest.New(t, locktest.Config{Instances: 2})
	server := &fake.FakeCoordinationV1{Fake: new(clienttest.Fake)}
	server.AddReactor("*", "*", clienttest.ObjectReaction(clienttest.NewObjectTracker(scheme.Scheme, scheme.Codecs.UniversalDecoder(leases.SchemeGroupVersion))))
	var leaders, terms atomic.Int32
	var overlap atomic.Bool
	export := func(ctx context.Context, _ *election.Term) error {
		terms.Add(1)
		if leaders.Add(1) > 1 {
			overlap.Store(true)
		}
		<-ctx.Done()
		time.Sleep(5 * time.Second) // simulated; work takes time to stop
		leaders.Add(-1)
		return nil
	}
	var processes sync.WaitGroup
	var stops []func()
	for i, version := range []int{from, to} {
		ctx, stop := context.WithCancel(t.Context())
		stops = append(stops, stop)
		config := leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta: meta.ObjectMeta{Namespace: "default", Name: "exporter"}, Client: server,
				LockConfig: resourcelock.ResourceLockConfig{Identity: fmt.Sprint(i)},
			},
			LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
			Callbacks: leaderelection.LeaderCallbacks{OnStoppedLeading: func() {}},
		}
		processes.Go(func() { runVersion(ctx, version, config, cluster.Node(uint64(i+1)), export) })
		time.Sleep(5 * time.Second)
	}
	for _, stop := range stops {
		stop()
		time.Sleep(30 * time.Second)
	}
	processes.Wait()
	require.EqualValues(t, 2, terms.Load())
	return overlap.Load()
}
