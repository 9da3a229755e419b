package election_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// The tests of this file check that Run and a key of Spread treat a term alike.

type leadFunc = func(context.Context, *election.Term) error

// An elect function runs the election "tenant/a".
type elect = func(ctx context.Context, node *quorumlock.Node, lead leadFunc, opts ...election.Option) error

const tenantA = tenants + "a"

var elects = map[string]elect{
	"Run": func(ctx context.Context, node *quorumlock.Node, lead leadFunc, opts ...election.Option) error {
		return election.Run(ctx, node, tenantA, lead, opts...)
	},
	"Spread": func(ctx context.Context, node *quorumlock.Node, lead leadFunc, opts ...election.Option) error {
		return election.Spread(ctx, node, tenants, listOf("a", "idle"), func(ctx context.Context, key string, term *election.Term) error {
			if key == "idle" { // so a failure of the other key is no outage
				return until(ctx, term)
			}
			return lead(ctx, term)
		}, opts...)
	},
}

// withRunAndSpread runs a test once for each of the two, on one replica. start begins the election there.
func withRunAndSpread(t *testing.T, test func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option))) {
	for name, elect := range elects {
		t.Run(name, func(t *testing.T) {
			withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
				test(t, f, func(lead leadFunc, opts ...election.Option) {
					f.start(func(ctx context.Context, id uint64) error {
						return elect(ctx, f.Node(id), lead, append(opts, election.Logger(discard))...)
					}, 1)
				})
			})
		})
	}
}

func nilPointer() error { return (*fs.PathError)(nil) }

// A funcError panics if it is nil, although it is no pointer.
type funcError func() string

func (e funcError) Error() string { return e() }

type panickyIs struct{ error }

func (panickyIs) Is(error) bool { panic("in Is") }

// waysToFail has the text of each failure in the node's warning.
var waysToFail = map[string]func() error{
	"the database is down":         func() error { return errDown },
	"panic: no row":                func() error { panic("no row") },
	"a nil *fs.PathError":          nilPointer,
	"wrapped: <nil>: a nil *fs":    func() error { return fmt.Errorf("wrapped: %w", nilPointer()) },
	"was returned as an error":     func() error { return errors.Join(errDown, nilPointer()) },
	"funcError has panicked":       func() error { return funcError(nil) },
	"panickyIs has panicked":       func() error { return panickyIs{errDown} },
	"panic: <nil>":                 func() error { panic(nilPointer()) },
	"nil *locktype.InvalidError w": func() error { return (*quorumlock.InvalidError)(nil) },
}

func TestFailingFunctionIsRetriedWithoutAnOption(t *testing.T) {
	for warning, fail := range waysToFail {
		t.Run(warning, func(t *testing.T) {
			withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
				var terms atomic.Int32
				repaired := make(chan struct{})
				start(func(ctx context.Context, term *election.Term) error {
					if terms.Add(1) <= 3 {
						return fail()
					}
					close(repaired)
					return until(ctx, term)
				})
				select {
				case <-repaired:
				case <-time.After(time.Minute):
					t.Fatal("there is no fourth term")
				}
				require.Contains(t, f.warnings(1), warning)
				stats := f.Node(1).Stats()
				require.EqualValues(t, 3, stats.Elections[tenantA].Failures+stats.Spreads[tenants].Failures)
				time.Sleep(11 * time.Second)
				require.Empty(t, f.Node(1).Status().Warnings)
			})
		})
	}
}

func TestBackoffGrowsTo30SecondsAtMost(t *testing.T) {
	withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
		var last time.Time
		var longest time.Duration
		start(func(context.Context, *election.Term) error {
			if !last.IsZero() {
				longest = max(longest, time.Since(last))
			}
			last = time.Now()
			return errDown
		})
		time.Sleep(5 * time.Minute)
		f.cancel(1)
		require.Greater(t, longest, 15*time.Second)
		require.Less(t, longest, 30*time.Second+100*time.Millisecond)
	})
}

func TestRunCampaignsSoonAfterManyLostTerms(t *testing.T) {
	withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
		const losses = 15
		begun, terms := time.Now(), 0
		require.NoError(t, election.Run(t.Context(), f.Node(1), "lead", func(ctx context.Context, term *election.Term) error {
			if terms++; terms > losses {
				return election.ErrStop
			}
			require.NoError(t, f.Node(1).Admin().ForceRelease(t.Context(), "lead", term.Token(), quorumlock.Audit{By: "test", Reason: "test"}))
			return until(ctx, term)
		}, election.Logger(discard)))
		require.Less(t, time.Since(begun), losses*2*time.Second)
	})
}

func TestErrStopCountsBesideANilPointer(t *testing.T) {
	withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, election.Run(ctx, f.Node(1), "lead", func(context.Context, *election.Term) error {
			return errors.Join(election.ErrStop, nilPointer())
		}))
		err := election.Run(ctx, f.Node(1), "lead", func(context.Context, *election.Term) error { return nilPointer() }, election.NoRetry())
		require.EqualError(t, err, "a nil *fs.PathError was returned as an error")
	})
}

func TestNilPointerAsAnErrorFailsOnlyItsRun(t *testing.T) {
	withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
		f.start(func(ctx context.Context, id uint64) error {
			return election.Cron(ctx, f.Node(id), "report", election.Every(2*time.Second), func(context.Context, time.Time, fencing.Token) error {
				return nilPointer()
			}, election.Logger(discard))
		}, 1)
		time.Sleep(10 * time.Second)
		require.GreaterOrEqual(t, statsOf(f.Node(1)).Failures, uint64(2))
	})
}

func TestNilPointerFromTheListIsAFailure(t *testing.T) {
	withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
		f.startWithList(func(context.Context) ([]string, error) { return nil, nilPointer() }, election.Logger(discard))
		require.Contains(t, f.warnings(1), "a nil *fs.PathError")
	})
}

// A switchableCheck is a health check that a test can make fail.
type switchableCheck struct {
	fail  atomic.Pointer[func() error]
	calls atomic.Int32
}

func (c *switchableCheck) check(context.Context) error {
	c.calls.Add(1)
	if fail := c.fail.Load(); fail != nil {
		return (*fail)()
	}
	return nil
}

// leadsWhile returns a function that sets leads for the length of each term.
func leadsWhile(leads *atomic.Bool) leadFunc {
	return func(ctx context.Context, term *election.Term) error {
		leads.Store(true)
		defer leads.Store(false)
		return until(ctx, term)
	}
}

func TestBrokenHealthCheckEndsOnlyTheTerm(t *testing.T) {
	for _, warning := range []string{"panic: no row", "a nil *fs.PathError"} {
		t.Run(warning, func(t *testing.T) {
			withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
				var leads atomic.Bool
				var health switchableCheck
				start(leadsWhile(&leads), election.Health(health.check, time.Second))
				time.Sleep(5 * time.Second)
				require.True(t, leads.Load())
				health.fail.Store(new(waysToFail[warning]))
				time.Sleep(5 * time.Second)
				require.False(t, leads.Load())
				require.Contains(t, f.warnings(1), warning)
			})
		})
	}
}

func TestEveryHealthCheckCounts(t *testing.T) {
	withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
		var leads atomic.Bool
		var database, queue switchableCheck
		leadsAfterAWhile := func() bool {
			time.Sleep(20 * time.Second)
			return leads.Load()
		}
		start(leadsWhile(&leads), election.Health(database.check, time.Second), election.Health(queue.check, 5*time.Second), election.Health(nil, 0))
		require.True(t, leadsAfterAWhile())
		require.InDelta(t, 20, database.calls.Load(), 2)
		require.InDelta(t, 4, queue.calls.Load(), 2, "each check keeps its interval")

		for _, c := range []*switchableCheck{&database, &queue} {
			c.fail.Store(new(func() error { return errDown }))
			require.False(t, leadsAfterAWhile())
			c.fail.Store(nil)
			require.True(t, leadsAfterAWhile())
		}

		// One check begins to fail while the process waits for the other.
		queue.fail.Store(new(func() error { return errors.New("the queue is down") }))
		require.False(t, leadsAfterAWhile())
		database.fail.Store(new(func() error { return errDown }))
		queue.fail.Store(nil)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			require.False(t, leads.Load())
		}
		require.Contains(t, f.warnings(1), errDown.Error())
	})
}

func TestEveryWatchdogAndOnIgnoredCounts(t *testing.T) {
	withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
		first, checkFirst := election.Watchdog()
		second, checkSecond := election.Watchdog()
		hang := make(chan struct{})
		leave := sync.OnceFunc(func() { close(hang) })
		defer leave()
		var calls atomic.Int32
		blocks := election.OnIgnored(func(*election.Term) {
			calls.Add(1)
			<-hang
		})
		start(func(ctx context.Context, term *election.Term) error {
			_ = term.Resign(ctx)
			<-hang
			return election.ErrStop
		}, first, second, blocks, blocks, election.OnIgnored(nil))
		time.Sleep(15 * time.Second)
		require.Error(t, checkFirst())
		require.Error(t, checkSecond())
		require.EqualValues(t, 2, calls.Load())
		require.Contains(t, f.warnings(1), "ignores that its term has ended")
		leave()
		synctest.Wait()
		require.NoError(t, checkFirst())
		require.NoError(t, checkSecond())
	})
}

func TestEveryYieldCountsAndAPanicRefuses(t *testing.T) {
	withFleet(t, locktest.Config{Replicas: 1}, func(t *testing.T, f *fleet) {
		var terms atomic.Int32
		f.start(func(ctx context.Context, id uint64) error {
			return election.Run(ctx, f.Node(id), "lead", func(ctx context.Context, term *election.Term) error {
				terms.Add(1)
				return until(ctx, term)
			}, election.Logger(discard),
				election.Yield(func(r quorumlock.YieldRequest) bool { return r.Reason == "upgrade" }),
				election.Yield(func(quorumlock.YieldRequest) bool { panic("no row") }))
		}, 1)
		termsAfter := func(reason string) int32 {
			time.Sleep(5 * time.Second)
			require.NoError(t, f.Node(1).Admin().RequestYield(t.Context(), "lead", quorumlock.Audit{By: "test", Reason: reason}))
			time.Sleep(time.Second)
			return terms.Load()
		}
		require.EqualValues(t, 1, termsAfter("for fun"))
		require.EqualValues(t, 2, termsAfter("upgrade"))
	})
}

// Shutdown waits for the locks that are in use. Neither a backoff nor the membership of a spread may count as such use.
func TestShutdownWaitsOnlyForTheFunction(t *testing.T) {
	for name, lead := range map[string]leadFunc{
		"in a term":    until,
		"in a backoff": func(context.Context, *election.Term) error { return errDown },
	} {
		t.Run(name, func(t *testing.T) {
			withRunAndSpread(t, func(t *testing.T, f *fleet, start func(leadFunc, ...election.Option)) {
				start(lead)
				time.Sleep(time.Minute)
				begun := time.Now()
				require.NoError(t, f.Node(1).Shutdown(t.Context()))
				<-f.pods[1].ended
				require.ErrorIs(t, f.pods[1].err, quorumlock.ErrClosed)
				require.Less(t, time.Since(begun), time.Second)
			})
		})
	}
}
