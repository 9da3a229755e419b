package election_test

import (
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
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

type writeFunc = func(context.Context, fencing.Token) error

// A singleton calls write again and again in one of the processes, and returns its errors to the library.
type singleton = func(ctx context.Context, node *quorumlock.Node, pause time.Duration, write writeFunc) error

func keepWriting(ctx context.Context, term *election.Term, pause time.Duration, write writeFunc) error {
	for {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
		if err := write(ctx, term.Token()); err != nil {
			return fmt.Errorf("write: %w", err)
		}
	}
}

var singletons = map[string]singleton{
	"Run": func(ctx context.Context, node *quorumlock.Node, pause time.Duration, write writeFunc) error {
		return election.Run(ctx, node, "ledger", func(ctx context.Context, term *election.Term) error {
			return keepWriting(ctx, term, pause, write)
		}, election.Logger(discard))
	},
	"Spread": func(ctx context.Context, node *quorumlock.Node, pause time.Duration, write writeFunc) error {
		return election.Spread(ctx, node, "keys/", listOf("ledger"), func(ctx context.Context, _ string, term *election.Term) error {
			return keepWriting(ctx, term, pause, write)
		}, election.Logger(discard))
	},
	"Cron": func(ctx context.Context, node *quorumlock.Node, pause time.Duration, write writeFunc) error {
		return election.Cron(ctx, node, "ledger", election.Every(pause), func(ctx context.Context, _ time.Time, token fencing.Token) error {
			return write(ctx, token)
		}, election.Logger(discard))
	},
}

// withSingletons runs a test for each kind of singleton, in three processes. warnings returns those of all three.
func withSingletons(t *testing.T, pause time.Duration, test func(t *testing.T, start func(writeFunc) (stop func()), warnings func() string)) {
	for name, run := range singletons {
		t.Run(name, func(t *testing.T) {
			playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
				nodes := []*quorumlock.Node{x.Node(1), x.Node(2), x.Node(3)}
				start := func(write writeFunc) (stop func()) {
					ctx, cancel := context.WithCancel(t.Context())
					var calls sync.WaitGroup
					for _, node := range nodes {
						calls.Go(func() { _ = run(ctx, node, pause, write) })
					}
					return func() {
						cancel()
						calls.Wait()
					}
				}
				test(t, start, func() string {
					var all []string
					for _, node := range nodes {
						all = slices.Concat(all, node.Status().Warnings)
					}
					return strings.Join(all, "\n")
				})
			})
		})
	}
}

// A rejectingStore has a token of another cluster until it is repaired.
type rejectingStore struct{ isRepaired atomic.Bool }

func (s *rejectingStore) write(_ context.Context, token fencing.Token) error {
	if s.isRepaired.Load() {
		return nil
	}
	return &fencing.StaleError{Resource: "ledger", Presented: token, Admitted: 1 << 60}
}

func TestWritesThatAreAlwaysStaleAreWarnedOfUntilTheRepair(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 30 * time.Second} {
		t.Run(pause.String(), func(t *testing.T) {
			if pause > time.Second {
				testenv.SkipSlow(t)
			}
			withSingletons(t, pause, func(t *testing.T, start func(writeFunc) func(), warnings func() string) {
				var store rejectingStore
				defer start(store.write)()
				simtest.Elapse(10*time.Second + 5*pause)
				for range 30 {
					require.Contains(t, warnings(), `ledger" is failing in this process: its writes keep being rejected as stale: `)
					require.Contains(t, warnings(), "1152921504606846976 was admitted")
					simtest.Elapse(pause / 5)
				}
				store.isRepaired.Store(true)
				simtest.Elapse(30*time.Second + 7*pause)
				require.Empty(t, warnings(), "also in the processes that have not led since")
			})
		})
	}
}

func TestWarningOfStaleWritesEndsWithTheCall(t *testing.T) {
	withSingletons(t, time.Second, func(t *testing.T, start func(writeFunc) func(), warnings func() string) {
		stop := start(func(context.Context, fencing.Token) error { return fencing.ErrStale })
		simtest.Elapse(15 * time.Second)
		during := warnings()
		stop()
		require.Contains(t, during, "rejected as stale")
		require.Empty(t, warnings())
	})
}

func TestOneRejectionIsNoWarning(t *testing.T) {
	withSingletons(t, time.Second, func(t *testing.T, start func(writeFunc) func(), warnings func() string) {
		var writes atomic.Int64
		defer start(func(context.Context, fencing.Token) error {
			if writes.Add(1) == 1 {
				return fencing.ErrStale
			}
			return nil
		})()
		for range 80 {
			simtest.Elapse(250 * time.Millisecond)
			require.Empty(t, warnings())
		}
		require.Greater(t, writes.Load(), int64(3))
	})
}

func TestOneRejectionLongAfterARepairIsNoWarning(t *testing.T) {
	withSingletons(t, time.Second, func(t *testing.T, start func(writeFunc) func(), warnings func() string) {
		var store rejectingStore
		var isDeposed atomic.Bool
		defer start(func(ctx context.Context, token fencing.Token) error {
			if isDeposed.Swap(false) {
				return fencing.ErrStale
			}
			return store.write(ctx, token)
		})()
		simtest.Elapse(20 * time.Second)
		require.NotEmpty(t, warnings())
		store.isRepaired.Store(true)
		simtest.Elapse(time.Minute)
		isDeposed.Store(true)
		simtest.Elapse(3 * time.Second)
		require.False(t, isDeposed.Load())
		require.Empty(t, warnings())
	})
}

func TestRejectionsAfterTheLossOfTheLockAreNoWarning(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
		node, terms := x.Node(1), 0
		var warnings []string
		err := election.Run(t.Context(), node, "ledger", func(ctx context.Context, term *election.Term) error {
			warnings = append(warnings, node.Status().Warnings...)
			if terms++; terms == 4 {
				return election.ErrStop
			}
			if err := x.Node(2).Admin().ForceRelease(t.Context(), "ledger", term.Token(), quorumlock.Audit{By: "test", Reason: "test"}); err != nil {
				return err
			}
			<-ctx.Done()
			return fencing.ErrStale
		}, election.Logger(discard))
		require.NoError(t, err)
		require.Empty(t, warnings)
	})
}

func TestSuccessOfAJobEndsTheStaleWarningInAllProcesses(t *testing.T) {
	withJob(t, func(t *testing.T, _ *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		var store rejectingStore
		j.work = func(ctx context.Context, a attempt) error { return store.write(ctx, a.token) }
		defer j.start(eachMinute, nil, nodes[:2]...)()
		isWarning := func(node *quorumlock.Node) bool { return len(node.Status().Warnings) > 0 }
		for minute := 1; !isWarning(nodes[0]) || !isWarning(nodes[1]); minute++ {
			require.Less(t, minute, 60)
			advanceTo(60*minute + 10)
		}
		store.isRepaired.Store(true)
		simtest.Elapse(time.Minute) // one run, in one of the two
		require.False(t, isWarning(nodes[0]))
		require.False(t, isWarning(nodes[1]))
	})
}
