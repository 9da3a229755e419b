package election_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// The tests of this file give some pods a list that is late or that fails.

func failingList(context.Context) ([]string, error) { return nil, errors.New("no such column") }

func hangingList(ctx context.Context) ([]string, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func slowList(d time.Duration, current lister) lister {
	return func(ctx context.Context) ([]string, error) {
		if !wait(ctx, d) {
			return nil, ctx.Err()
		}
		return current(ctx)
	}
}

func (f *fleet) spreadWith(list lister, opts ...election.Option) program {
	return func(ctx context.Context, id uint64) error {
		return election.Spread(ctx, f.Node(id), tenants, list, f.lead(id), opts...)
	}
}

func TestSpreadKeepsARemovedKeyStopped(t *testing.T) {
	for name, late := range map[string]func(current lister) lister{
		"a list fails":   func(lister) lister { return failingList },
		"a list hangs":   func(lister) lister { return hangingList },
		"a list is slow": func(current lister) lister { return slowList(8*time.Second, current) },
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
				var table, third switchableList
				table.set(listOf(numbered(0, 12)...))
				third.set(table.keys)
				f.start(f.spreadWith(table.keys), 1, 2)
				f.start(f.spreadWith(third.keys), 3)
				f.requireAfter(29*time.Second, 4, 4, 4)
				third.set(late(table.keys))
				table.set(listOf(slices.Concat(f.keysOf(1)[1:], f.keysOf(2)[1:], f.keysOf(3))...))
				require.Zero(t, f.requireAfter(time.Minute, 3, 3, 4).moves())
				require.Zero(t, f.stats(3).Leaderless)

				f.cancel(1)
				require.Equal(t, 3, f.requireAfter(time.Second, 5, 5).moves())
			})
		})
	}
}

func TestSpreadFailsOverWithoutANewList(t *testing.T) {
	var isSick atomic.Bool
	for name, event := range map[string]func(*fleet){
		"a pod dies":         func(f *fleet) { f.kill(1) },
		"a pod is unhealthy": func(*fleet) { isSick.Store(true) },
		"a node shuts down":  func(f *fleet) { require.NoError(f.t, f.Node(1).Shutdown(f.t.Context())) },
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
				var list switchableList
				list.set(listOf(numbered(0, 6)...))
				f.start(f.spreadWith(list.keys, election.Health(func(context.Context) error {
					if name == "a pod is unhealthy" && isSick.Load() {
						return errDown
					}
					return nil
				}, time.Second)), 1)
				f.start(f.spreadWith(list.keys), 2, 3)
				f.requireAfter(25*time.Second, 2, 2, 2)
				list.set(failingList)
				event(f)
				time.Sleep(15 * time.Second)
				require.Len(t, slices.Concat(f.keysOf(2), f.keysOf(3)), 6)
			})
		})
	}
}

func TestSpreadListsEarlyForAKeyThatAnotherPodHasLeft(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var calls atomic.Int32
		f.startAll(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, listOf("a"), func(ctx context.Context, key string, term *election.Term) error {
				if calls.Add(1) == 1 {
					return election.ErrStop
				}
				return f.lead(id)(ctx, key, term)
			}, election.ListEvery(time.Hour))
		})
		require.Equal(t, 1, f.total())
	})
}

func TestSpreadListsSoonAfterALongOutage(t *testing.T) {
	withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
		list := f.startWithList(hangingList)
		time.Sleep(12 * time.Minute)
		list.set(listOf("a"))
		f.requireTotalWithin(102*time.Second, 1)
	})
}

// becomesReady reports whether the startup probe of a pod passes once within a minute.
func (f *fleet) becomesReady(id uint64) bool {
	for range 120 {
		time.Sleep(500 * time.Millisecond)
		response := httptest.NewRecorder()
		app.Ready(f.Node(id)).ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/ready", nil))
		if response.Code == http.StatusOK {
			return true
		}
	}
	return false
}

func TestUpdateWaitsOnlyForAPodThatAloneCannotList(t *testing.T) {
	testenv.SkipSlow(t)
	good := listOf(numbered(0, 6)...)
	for name, c := range map[string]struct {
		old, fresh lister
		isReady    bool
	}{
		"a good version":            {old: good, fresh: good, isReady: true},
		"a wrong query":             {old: good, fresh: failingList},
		"a query that hangs":        {old: good, fresh: hangingList},
		"an outage":                 {old: failingList, fresh: failingList, isReady: true},
		"an outage without answers": {old: hangingList, fresh: hangingList, isReady: true},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
				list := f.startWithList(good, election.ListEvery(time.Hour)) // so the old pods have not noticed an outage
				list.set(c.old)
				id, err := f.Add()
				require.NoError(t, err)
				f.start(f.spreadWith(c.fresh), id)
				require.Equal(t, c.isReady, f.becomesReady(id))

				f.cancel(id)
				require.True(t, f.becomesReady(id), "Spread has returned")
			})
		})
	}
}

func TestUpdateWaitsAlsoIfTheGoodListIsSlow(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.start(f.spreadWith(slowList(12*time.Second, listOf("a", "b"))), 1, 2)
		time.Sleep(time.Minute)
		f.start(f.spreadWith(failingList), 3)
		require.False(t, f.becomesReady(3))
	})
}

func TestSpreadBalancesAlthoughEverySecondListFails(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.start(f.spreadOf(12), 1, 2)
		time.Sleep(20 * time.Second)
		calls := 0
		f.start(f.spreadWith(func(ctx context.Context) ([]string, error) {
			if calls++; calls%2 == 0 {
				return failingList(ctx)
			}
			return numbered(0, 12), nil
		}), 3)
		f.requireAfter(45*time.Second, 4, 4, 4)
	})
}

func TestFirstPodsAreReadyWithoutAList(t *testing.T) {
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		f.start(f.spreadWith(failingList), 1, 2, 3)
		require.True(t, f.becomesReady(1))
	})
}
