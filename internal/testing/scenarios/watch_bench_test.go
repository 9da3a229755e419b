package scenarios

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// watchedRate is how many acquires and releases a second the log brings while it is
// watched: about what five replicas do at their best.
const watchedRate = 100_000

// watchedNode is a node on which one session of another process holds that many
// locks with names of 60 bytes. They come by a snapshot, which is quicker than the log.
func watchedNode(b *testing.B, locks int) (*quorumlock.Node, raft.StateMachine, *lockfsmtest.Proposer) {
	s := simtest.NewLog(1, 1)
	n := s.Open(b, s.Options(1))
	b.Cleanup(func() { _ = n.Close() })
	if err := n.Ready(b.Context()); err != nil {
		b.Fatal(err)
	}
	own := probe.Look(n).Groups[0]
	rules, err := lockfsm.Restore(strings.NewReader(own.Bytes), wire.Version)
	require.NoError(b, err)
	other := lockfsmtest.NewProposer(b, rules, 7)
	other.Add(wire.Command{Op: wire.Open, Session: 1, TTL: uint64(wire.MaxTTL / time.Millisecond)})
	for i := range uint64(locks) {
		other.Acquire(1, i+1, fmt.Sprintf("%060d", i))
	}
	other.Flush()
	machine := s.Replicas[1].M
	require.NoError(b, machine.Restore(own.Applied, bytes.NewReader(rules.View().Bytes()), nil))
	return n, machine, other
}

// The time is for one acquire and one release in the log, as in BenchmarkApply, at
// the rate of a busy cluster, while two million locks are held and so many watch
// the names that change. Each reads every event that there is.
func BenchmarkApplyWatched(b *testing.B) {
	held := 2_000_000
	if testenv.Short(b) {
		held = 200_000
	}
	n, machine, s := watchedNode(b, held)
	hold := uint64(held)
	for _, watchers := range []int{0, 100} {
		b.Run(fmt.Sprintf("watchers=%d", watchers), func(b *testing.B) {
			entries := (b.N + 31) / 32
			var missed atomic.Int64
			var ready, readers sync.WaitGroup
			ready.Add(watchers)
			for range watchers {
				readers.Go(func() { watchOn(b.Context(), n, &ready, 64*entries, &missed) })
			}
			ready.Wait()
			var took []time.Duration // of an entry
			b.ResetTimer()
			next := time.Now()
			for len(took) < entries {
				log := s.AcquireReleaseEntries(min(64, entries-len(took)), &hold)
				for _, cmd := range log {
					entry := []raft.Entry{{Cmd: cmd}}
					<-time.After(time.Until(next))
					start := time.Now()
					machine.Apply(entry)
					took = append(took, time.Since(start))
					next = later(next, start).Add(32 * time.Second / watchedRate)
				}
			}
			readers.Wait()
			b.StopTimer()
			var sum time.Duration
			for _, d := range took {
				sum += d
			}
			slices.Sort(took)
			b.ReportMetric(float64(sum)/float64(32*len(took)), "ns/op")
			b.ReportMetric(float64(took[len(took)/2])/32, "median-ns/op")
			b.ReportMetric(float64(missed.Load()), "missed") // readers that fell behind: a busy machine
			b.ReportMetric(float64(held), "locks")
			b.ReportMetric(float64(watchers), "watchers")
		})
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// watchOn watches until it was told so many changes, or that it missed some. Its prefix
// leaves the held locks out of the snapshot.
func watchOn(ctx context.Context, n *quorumlock.Node, ready *sync.WaitGroup, changes int, missed *atomic.Int64) {
	synced := sync.OnceFunc(ready.Done)
	defer synced()
	for e, err := range n.Watch(ctx, "job/") {
		switch {
		case err != nil, e.Kind == quorumlock.EventMissed:
			missed.Add(1)
			return
		case e.Kind == quorumlock.EventSynced:
			synced()
		default:
			if changes--; changes == 0 {
				return
			}
		}
	}
}
