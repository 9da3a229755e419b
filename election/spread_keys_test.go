package election_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// The tests of this file change the list of a spread, or make its functions fail.

var discard = slog.New(slog.DiscardHandler)

type lister = func(context.Context) ([]string, error)

// A switchableList is a function for the keys that a test can replace.
type switchableList struct{ current atomic.Pointer[lister] }

func (s *switchableList) set(list lister) { s.current.Store(&list) }

func (s *switchableList) keys(ctx context.Context) ([]string, error) { return (*s.current.Load())(ctx) }

// startWithList starts a spread in every pod, with a list that the test can replace.
func (f *fleet) startWithList(first lister, opts ...election.Option) *switchableList {
	list := new(switchableList)
	list.set(first)
	f.startAll(func(ctx context.Context, id uint64) error {
		return election.Spread(ctx, f.Node(id), tenants, list.keys, f.lead(id), opts...)
	})
	return list
}

func (f *fleet) lockNames() (names []string) {
	for info, err := range f.Node(1).List(f.t.Context(), tenants) {
		require.NoError(f.t, err)
		names = append(names, strings.TrimPrefix(info.Name, tenants))
	}
	return names
}

func TestSpreadFollowsItsList(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		list := f.startWithList(listOf(numbered(0, 30)...))
		list.set(listOf(numbered(0, 60)...))
		require.Equal(t, 30, f.requireAfter(11*time.Second, 20, 20, 20).moves(), "no running key moves for new keys")

		kept := f.keysOf(1)[:6]
		list.set(listOf(kept...))
		require.Equal(t, 4, f.requireAfter(35*time.Second, 2, 2, 2).moves())
		require.Equal(t, append([]string{"#spread"}, kept...), f.lockNames())
		require.Equal(t, quorumlock.SpreadStats{Keys: 6, Leading: 2}, f.stats(1))
		require.Empty(t, f.Node(1).Stats().Elections)

		list.set(listOf())
		f.requireAfter(11*time.Second, 0, 0, 0)
		f.cancel(1, 2, 3)
		require.Empty(t, f.lockNames())
		require.Empty(t, f.Node(1).Stats().Spreads)
		require.Zero(t, f.Node(1).Status().Holds)
	})
}

func TestSpreadListsInAllPodsTogether(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var calls sync.Map // of time.Time
		for id := range uint64(3) {
			f.start(func(ctx context.Context, id uint64) error {
				return election.Spread(ctx, f.Node(id), tenants, func(context.Context) ([]string, error) {
					calls.Store(time.Now().UnixNano(), true)
					return nil, nil
				}, f.lead(id), election.ListEvery(3*time.Second))
			}, id+1)
			time.Sleep(700 * time.Millisecond)
		}
		calls.Clear()
		time.Sleep(30 * time.Second)
		moments := 0
		for range calls.Range {
			moments++
		}
		require.Equal(t, 10, moments)
	})
}

func TestSpreadKeepsItsLastList(t *testing.T) {
	unblocked := func(t *testing.T) lister {
		return func(context.Context) ([]string, error) {
			<-t.Context().Done()
			return nil, errors.New("too late")
		}
	}
	for warning, bad := range map[string]func(*testing.T) lister{
		"the database is down": func(*testing.T) lister {
			return func(context.Context) ([]string, error) { return nil, errors.New("the database is down") }
		},
		"panic: no such table": func(*testing.T) lister {
			return func(context.Context) ([]string, error) { panic("no such table") }
		},
		"no answer within 10s":          unblocked,
		"must have at most 100000 keys": func(*testing.T) lister { return listOf(make([]string, 100_001)...) },
	} {
		t.Run(warning, func(t *testing.T) {
			withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
				list := f.startWithList(listOf(numbered(0, 9)...))
				list.set(bad(t))
				require.Zero(t, f.requireAfter(21*time.Second, 3, 3, 3).moves())
				require.Contains(t, f.warnings(1), "the last list stays in force")
				require.Contains(t, f.warnings(1), warning)
				require.True(t, f.stats(1).ListFailing)

				f.cancel(2)
				f.requireAfter(time.Second, 4, 5)
			})
		})
	}
}

func TestSpreadWaitsLongerForASlowList(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		list := f.startWithList(func(ctx context.Context) ([]string, error) {
			select {
			case <-time.After(15 * time.Second):
				return numbered(0, 9), nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
		require.Contains(t, f.warnings(1), "so this process runs none")
		f.requireAfter(20*time.Second, 3, 3, 3)
		list.set(listOf(numbered(0, 9)...))
		time.Sleep(30 * time.Second)
		require.Empty(t, f.Node(1).Status().Warnings)
		require.False(t, f.stats(1).ListFailing)
	})
}

func TestSpreadEndsEachHungListAsSoonAsTheFirst(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var calls atomic.Int32
		f.start(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, func(ctx context.Context) ([]string, error) {
				if calls.Add(1)%2 == 0 {
					<-ctx.Done()
				}
				return nil, ctx.Err()
			}, f.lead(id))
		}, 1)
		time.Sleep(150 * time.Second)
		require.GreaterOrEqual(t, calls.Load(), int32(10))
	})
}

// testing.T.Fatal calls runtime.Goexit.
func TestSpreadPausesAfterAFunctionHasEndedItsGoroutine(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.start(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, listOf("a"), func(context.Context, string, *election.Term) error {
				runtime.Goexit()
				return nil
			})
		}, 1)
		time.Sleep(15 * time.Second)
		require.EqualValues(t, 2, f.stats(1).Failures)
	})
}

func TestSpreadRunsTheValidKeys(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		keys := []string{"b", "a", "", "twice", "\xff", "twice", "#spread"}
		given := slices.Clone(keys)
		list := f.startWithList(listOf(given...))
		require.Equal(t, []int{1, 1, 1}, f.loads())
		require.Equal(t, keys, given, "the caller's slice must not change")
		for _, key := range []string{`""`, `"twice"`, `"\xff"`, `"#spread"`} {
			require.Contains(t, f.warnings(1), key)
		}
		list.set(listOf("a", "b", "twice"))
		require.Zero(t, f.requireAfter(11*time.Second, 1, 1, 1).moves())
		require.Empty(t, f.Node(1).Status().Warnings)
	})
}

func TestSpreadComesToRestWithDifferentLists(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		lists := map[uint64][]string{1: numbered(0, 40), 2: numbered(30, 50), 3: numbered(45, 48)}
		f.startAll(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, listOf(lists[id]...), f.lead(id))
		})
		time.Sleep(time.Minute)
		total := 0
		for id, list := range lists {
			require.Subset(t, list, f.keysOf(id))
			total += len(f.keysOf(id))
		}
		require.Equal(t, 50, total)
		f.takeCost()
		time.Sleep(time.Minute)
		require.Zero(t, f.takeCost().moves())

		f.cancel(2)
		time.Sleep(5 * time.Second)
		require.Equal(t, lists[1], f.keysOf(1))
		require.Equal(t, lists[3], f.keysOf(3))
	})
}

func TestSpreadRetriesAFailingKeyAlone(t *testing.T) {
	for name, fail := range map[string]func() error{
		"the tenant is locked": func() error { return errors.New("the tenant is locked") },
		"returned nil at once": func() error { return nil },
		"panic: nil map":       func() error { panic("nil map") },
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
				const bad = "00004"
				var repaired atomic.Bool
				var owner atomic.Uint64
				f.startAll(func(ctx context.Context, id uint64) error {
					return election.Spread(ctx, f.Node(id), tenants, listOf(numbered(0, 9)...), func(ctx context.Context, key string, term *election.Term) error {
						if key != bad || repaired.Load() {
							return f.lead(id)(ctx, key, term)
						}
						defer f.begin(id, key, term)()
						owner.Store(id)
						return fail()
					}, election.Retry(8*time.Second))
				})
				c := f.requireAfter(time.Minute, 2, 3, 3)
				require.Equal(t, c.terms[bad], c.moves(), "no other key has moved")
				require.InDelta(t, 10, c.terms[bad], 6)
				require.Contains(t, f.warnings(owner.Load()), name)
				require.Equal(t, 1, f.stats(owner.Load()).Failing)
				require.NotZero(t, f.stats(owner.Load()).Failures)

				repaired.Store(true)
				f.requireAfter(25*time.Second, 3, 3, 3)
				require.Empty(t, f.Node(owner.Load()).Status().Warnings)
				require.Zero(t, f.stats(owner.Load()).Failing)
			})
		})
	}
}

func TestSpreadLeavesAKeyToTheOthersAfterErrStop(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		var calls atomic.Int32
		var list switchableList
		list.set(listOf("done"))
		f.startAll(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, list.keys, func(context.Context, string, *election.Term) error {
				calls.Add(1)
				return election.ErrStop
			})
		})
		require.EqualValues(t, 3, calls.Load())
		require.Equal(t, quorumlock.SpreadStats{}, f.stats(1))

		list.set(listOf())
		time.Sleep(11 * time.Second)
		list.set(listOf("done"))
		time.Sleep(20 * time.Second)
		require.EqualValues(t, 6, calls.Load())
	})
}

func TestSpreadReportsKeysWithoutALeader(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.startAll(f.spreadOf(9, election.Health(func(context.Context) error { return errors.New("sick") }, time.Second)))
		require.Equal(t, quorumlock.SpreadStats{Keys: 9, Leaderless: 9}, f.stats(1))
	})
}

func TestSpreadReportsAFunctionThatIgnoresItsContext(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		watchdog, check := election.Watchdog()
		var list switchableList
		list.set(listOf("stuck", "other"))
		unblock := make(chan struct{})
		f.start(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(id), tenants, list.keys, func(ctx context.Context, key string, term *election.Term) error {
				if key == "stuck" {
					<-unblock
					return nil
				}
				return f.lead(id)(ctx, key, term)
			}, watchdog, election.Grace(time.Second))
		}, 1)
		time.Sleep(5 * time.Second)
		list.set(listOf("other", "third"))
		time.Sleep(12 * time.Second)
		require.ErrorContains(t, check(), "tenant/stuck")
		require.Equal(t, 1, f.stats(1).Failing)
		require.Contains(t, f.warnings(1), "ignores that its term has ended")
		require.Equal(t, []string{"#spread", "other", "stuck", "third"}, f.lockNames())

		close(unblock)
		time.Sleep(time.Second)
		require.NoError(t, check())
		require.Zero(t, f.stats(1).Failing)
		require.Equal(t, []string{"#spread", "other", "third"}, f.lockNames())
	})
}

func TestSpreadIgnoresOtherLocksUnderItsPrefix(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		for _, key := range numbered(100, 110) {
			_, err := f.Node(1).Acquire(t.Context(), tenants+key)
			require.NoError(t, err)
		}
		const nested = 101 // a second spread in pod 1
		f.start(func(ctx context.Context, _ uint64) error {
			return election.Spread(ctx, f.Node(1), tenants+"eu/", listOf("a", "b", "c", "d"), f.lead(nested))
		}, nested)
		f.startAll(f.spreadOf(9))
		require.Zero(t, f.requireAfter(20*time.Second, 3, 3, 3, 4).moves())
	})
}

func TestTwoSpreadsOnOneNodeAddUp(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		f.start(func(ctx context.Context, id uint64) error {
			return election.Spread(ctx, f.Node(1), tenants, listOf(numbered(0, 6)...), f.lead(id))
		}, 101, 102)
		f.requireAfter(5*time.Second, 3, 3)
		require.Equal(t, quorumlock.SpreadStats{Keys: 6, Leading: 6}, f.stats(1))
		f.cancel(101)
		f.requireAfter(time.Second, 6)
		require.Equal(t, quorumlock.SpreadStats{Keys: 6, Leading: 6}, f.stats(1))
	})
}

func TestIdleSpreadWritesNothing(t *testing.T) {
	withFleet(t, threeInstances, func(t *testing.T, f *fleet) {
		entries := func() uint64 {
			before := f.Node(1).Status().Groups[0].Applied
			time.Sleep(time.Minute)
			return f.Node(1).Status().Groups[0].Applied - before
		}
		for _, id := range f.Replicas() {
			_, err := f.Node(id).Acquire(t.Context(), "held", quorumlock.Shared()) // a session needs heartbeats
			require.NoError(t, err)
		}
		heartbeats := entries()
		f.startAll(f.spreadOf(30))
		require.LessOrEqual(t, entries(), heartbeats+3) // each pod's last heartbeat may fall into either minute
	})
}

func TestSpreadOnOneProcess(t *testing.T) {
	node, err := quorumlock.Open(quorumlock.Dev())
	require.NoError(t, err)
	defer node.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var started atomic.Int32
	err = election.Spread(ctx, node, tenants, listOf("a", "b", "c"), func(ctx context.Context, _ string, _ *election.Term) error {
		if started.Add(1) == 3 {
			cancel()
		}
		<-ctx.Done()
		return nil
	})
	require.ErrorIs(t, err, context.Canceled)
	require.EqualValues(t, 3, started.Load())
}

func TestSpreadRejectsBadArguments(t *testing.T) {
	withFleet(t, threeReplicas, func(t *testing.T, f *fleet) {
		ctx, node, keys, lead := t.Context(), f.Node(1), listOf("a"), f.lead(1)
		with := func(opt election.Option) error { return election.Spread(ctx, node, tenants, keys, lead, opt) }
		for want, err := range map[string]error{
			"node":              election.Spread(ctx, nil, tenants, keys, lead),
			"keys":              election.Spread(ctx, node, tenants, nil, lead),
			"fn":                election.Spread(ctx, node, tenants, keys, nil),
			`prefix: ""`:        election.Spread(ctx, node, "", keys, lead),
			`prefix: "fast/a/"`: election.Spread(ctx, node, "fast/a/", keys, lead),
			"PreferNewest":      with(election.PreferNewest()),
			"NoRetry":           with(election.NoRetry()),
			"Yield":             with(election.Yield(nil)),
			"AtLeastOnce":       with(election.AtLeastOnce()),
			"Drain":             with(election.Drain(time.Second)),
			"StartingDeadline":  with(election.StartingDeadline(time.Hour)),
			"MaxAttempts":       with(election.MaxAttempts(1)),
			"ListEvery(10ns)":   with(election.ListEvery(10)),
			"Retry(30ns)":       with(election.Retry(30)),
			"Value":             with(election.Value("\xff")),
			"is for Spread":     election.Run(ctx, node, "a", func(context.Context, *election.Term) error { return nil }, election.ListEvery(time.Second)),
		} {
			require.ErrorIs(t, err, quorumlock.ErrInvalid, want)
			require.ErrorContains(t, err, want)
		}
		synctest.Wait()
		require.Empty(t, f.lockNames())
	})
}
