package election_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// The tests of this file check that no pod ends up with most of the keys.

var sixInstances = locktest.Config{Instances: 6}

func TestSpreadSavesKeysForPodsThatComeInTurn(t *testing.T) {
	testenv.SkipSlow(t)
	for name, inTurn := range map[string]func(*fleet){
		"they start": func(f *fleet) {
			for _, id := range f.Replicas() {
				f.start(f.spreadOf(120), id)
				time.Sleep(2 * time.Second)
			}
		},
		"they recover": func(f *fleet) {
			var sickFrom atomic.Uint64
			sickFrom.Store(7)
			f.startAll(func(ctx context.Context, id uint64) error {
				return f.spreadOf(120, election.Health(func(context.Context) error {
					return map[bool]error{true: errDown}[id >= sickFrom.Load()]
				}, time.Second))(ctx, id)
			})
			for _, id := range slices.Backward(f.Replicas()) {
				sickFrom.Store(id)
				time.Sleep(2 * time.Second)
			}
			time.Sleep(time.Minute)
			for _, id := range f.Replicas() {
				sickFrom.Store(id + 1)
				time.Sleep(2 * time.Second)
			}
		},
		"they restart after a crash": func(f *fleet) {
			f.startAll(f.spreadOf(120))
			time.Sleep(time.Minute)
			for _, id := range f.Replicas()[1:] {
				require.NoError(f.t, f.Restart(id))
				f.cancel(id)
				f.start(f.spreadOf(120), id)
				time.Sleep(5 * time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, sixInstances, func(t *testing.T, f *fleet) {
				inTurn(f)
				require.LessOrEqual(t, f.requireAfter(2*time.Minute, 20, 20, 20, 20, 20, 20).peak, 40)
			})
		})
	}
}

func TestSpreadWaitsOnlyOnceForPodsThatNeverJoin(t *testing.T) {
	withFleet(t, sixInstances, func(t *testing.T, f *fleet) {
		var list switchableList
		list.set(listOf(numbered(0, 24)...))
		f.start(f.spreadWith(list.keys), 5, 6)
		f.requireAfter(14*time.Second, 8, 8)
		f.requireAfter(3*time.Second, 12, 12)

		list.set(listOf(numbered(0, 30)...))
		f.requireAfter(11*time.Second, 15, 15)
		f.kill(5)
		time.Sleep(time.Second)
		f.requireTotalWithin(12*time.Second, 30)
	})
}

func TestSmallSpreadsShareThePods(t *testing.T) {
	testenv.SkipSlow(t)
	for _, gap := range []time.Duration{0, 2 * time.Second} {
		t.Run(fmt.Sprint("pods start ", gap, " apart"), func(t *testing.T) {
			withFleet(t, sixInstances, func(t *testing.T, f *fleet) {
				for _, id := range f.Replicas() {
					f.start(func(ctx context.Context, id uint64) error {
						var spreads sync.WaitGroup
						for topic := range 12 {
							keys := listOf(fmt.Sprint(topic, "a"), fmt.Sprint(topic, "b"))
							spreads.Go(func() { _ = election.Spread(ctx, f.Node(id), fmt.Sprint("topic-", topic, "/"), keys, f.lead(id)) })
						}
						spreads.Wait()
						return nil
					}, id)
					time.Sleep(gap)
				}
				time.Sleep(time.Minute)
				require.Equal(t, 24, f.total())
				require.LessOrEqual(t, slices.Max(f.loads()), 8, "%v", f.loads())
				f.takeCost()
				time.Sleep(time.Minute)
				require.Zero(t, f.takeCost().moves())
			})
		})
	}
}
