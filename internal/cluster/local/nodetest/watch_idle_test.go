package local_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestChangeWakesOnlyItsWatchers(t *testing.T) {
	for _, through := range []string{"replica", "client"} {
		t.Run(through, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				n := l.Nodes[1]
				if through == "client" {
					n = client()
				}
				for _, prefix := range []string{"tenant/", "tenant/", "tenant/1", "tenant/2", "orders/"} {
					simtest.Watching(t, n, prefix)
				}
				for _, name := range []string{"tenant/1", "tenant/10", "exporter"} {
					go func() {
						for range election.Observe(t.Context(), n, name) {
						}
					}()
				}
				wakeups := func() (sum int) {
					synctest.Wait()
					for _, replica := range l.Nodes {
						sum += local.ProbeWakeups(probe.Parts(replica).Local.State)
					}
					return sum
				}
				for name, want := range map[string]int{
					"invoice": 0, "tenant": 0, "exporter/1": 0, "exporter": 1, "orders/": 1,
					"tenant/3": 2, "tenant/20": 3, "tenant/100": 3, "tenant/1": 4, "tenant/10": 4,
				} {
					before := wakeups()
					simtest.Acquired(t, l.Nodes[2], name)
					require.Equal(t, want, wakeups()-before, name)
				}
			})
		})
	}
}

// The changes of other watchers fill the buffer, both while this watcher waits and while it handles an event.
func TestWatcherMissesNothingOverOtherLocks(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			for range nodes[1].Watch(ctx, "churn") {
			}
		}()
		waiting := simtest.Watching(t, nodes[1], "quiet")
		busy, gate := make(chan quorumlock.Event, 10), make(chan struct{})
		go func() {
			for e, err := range nodes[1].Watch(ctx, "quiet") {
				if err != nil {
					return
				}
				busy <- e
				if e.Kind == quorumlock.EventGranted {
					<-gate
				}
			}
		}()
		synctest.Wait()
		hold := simtest.Acquired(t, nodes[2], "quiet")
		synctest.Wait()
		simtest.Churn(t, nodes[2], local.RetainedChanges/2+local.SegmentSize)
		require.NoError(t, hold.Release(simtest.Soon(t)))
		simtest.Elapse(time.Second)
		close(gate)
		want := []string{"synced ", fmt.Sprint("granted quiet ", hold.Token()), fmt.Sprint("released quiet ", hold.Token())}
		require.Equal(t, want, simtest.EventTexts(waiting))
		require.Equal(t, want, simtest.EventTexts(busy))
	})
}

// Watchers share a prefix, or the length of one. Those that stay must not notice that the others have left.
func TestWatcherOutlivesSimilarOnes(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		events := simtest.Watching(t, nodes[1], "aa")
		require.Equal(t, []string{"synced "}, simtest.EventTexts(events))
		for _, prefix := range []string{"aa", "bb", "a", "aaa"} {
			for range nodes[1].Watch(t.Context(), prefix) {
				break
			}
		}
		require.Equal(t, 1, local.ProbeWatching(probe.Parts(nodes[1]).Local.State, 0).Filters)
		hold := simtest.Acquired(t, nodes[2], "aaa")
		require.Equal(t, []string{fmt.Sprint("granted aaa ", hold.Token())}, simtest.EventTexts(events))
	})
}
