package scenarios

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/simtest"
)

func TestAcquireThatCannotMeetItsDeadlineIsRefused(t *testing.T) {
	const trip = 400 * time.Millisecond
	for tier, name := range map[string]func(i int) string{
		"strict": func(i int) string { return fmt.Sprint("job", i) },
		"fast":   func(i int) string { return nameInSlot(0, i) },
	} {
		t.Run(tier, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				c, calls := client(), 0
				c.Stats() // which starts the counting
				var beside sync.WaitGroup
				defer beside.Wait()
				acquire := func(i int, patience time.Duration) error {
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					defer cancel()
					_, err := c.Acquire(ctx, name(i))
					return err
				}
				next := func(patience time.Duration) error { calls++; return acquire(calls, patience) }
				fillWindow := func() {
					for range 2 {
						calls++
						i := calls
						beside.Go(func() { assert.NoError(t, acquire(i, time.Minute)) })
						synctest.Wait()
					}
					simtest.Elapse(trip / 4)
				}
				require.NoError(t, next(time.Minute))
				l.Way.Is(simtest.Slow(trip))
				fillWindow()
				require.ErrorIs(t, next(trip/8), context.DeadlineExceeded, "one slow batch may have met an election")
				beside.Wait()
				simtest.Elapse(2 * trip)
				require.NoError(t, next(trip*5/4), "nothing is in flight")

				fillWindow()
				began := time.Now()
				err := next(trip * 5 / 4)
				require.ErrorIs(t, err, quorumlock.ErrBusy)
				require.ErrorContains(t, err, "a round trip takes 400ms, and ctx has 500ms left")
				require.True(t, quorumlock.Retryable(err))
				require.Zero(t, time.Since(began))
				require.EqualValues(t, 1, c.Stats().Refusals[quorumlock.RefusalBusy])
				require.NoError(t, next(2*trip), "it has the time")

				l.Way.Is(lab.Faults{})
				beside.Wait()
				require.NoError(t, next(time.Millisecond))
			})
		})
	}
}

// With nothing but requests in flight, renewals would add to an overload and protect nothing.
func TestCoastingClientSendsNoRenewals(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client, _ := dormantClient(t, l)
		defer client.Close()
		client.way.Is(simtest.Slow(quorumlock.DefaultElectionTimeout * 11 / 10))
		sent := client.toSlots.Load()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		require.Equal(t, sent+1, client.toSlots.Load())
		client.way.Is(lab.Faults{})
		require.Positive(t, leastTrust([]*quorumlock.Hold{h}, quorumlock.DefaultSessionTTL))
	})
}

// Clients that call independently share entries, and those in a closed loop are not held back.
func TestBundlesGrowWithTheLoad(t *testing.T) {
	const clients, gap, calls = 40, 250 * time.Microsecond, 4000
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		l.Way.Reach(2)
		var all []*quorumlock.Node
		for range clients {
			all = append(all, client())
		}
		var callers sync.WaitGroup
		entries := 0
		for i := range calls {
			if i == calls/2 {
				entries = s.Length()
			}
			callers.Go(func() {
				began := time.Now()
				_, err := all[i%clients].Acquire(simtest.Soon(t), fmt.Sprint("job", i))
				assert.NoError(t, err)
				assert.LessOrEqual(t, time.Since(began), 4*time.Millisecond)
			})
			simtest.Elapse(gap)
		}
		callers.Wait()
		require.Less(t, s.Length()-entries, calls/2/6)

		for i, c := range all {
			callers.Go(func() {
				_, err := c.Acquire(simtest.Soon(t), fmt.Sprint("closed", i))
				assert.NoError(t, err)
			})
		}
		synctest.Wait()
		holds := 0
		for _, c := range all {
			holds += c.Status().Holds
		}
		require.GreaterOrEqual(t, holds-calls, clients/2, "without a pause")
		callers.Wait()
	})
}
