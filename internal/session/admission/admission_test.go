package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

const trip = 200 * time.Millisecond

const slots, strict = 5, 5

// withGate runs a test with a gate that has seen some round trips to every slot but the last.
func withGate(t *testing.T, trips []time.Duration, test func(t *testing.T, g *Gate)) {
	synctest.Test(t, func(t *testing.T) {
		g := New(proc.New(proc.Config{Clock: clock.New(), ElectionTimeout: time.Second}), slots)
		for _, took := range trips {
			for lane := range slots - 1 {
				g.Observe(lane, Sample{RTT: took})
			}
		}
		test(t, g)
	})
}

var congested = []time.Duration{time.Millisecond, trip, trip}

// enter has a call enter, and returns what gets its ticket when its turn has come.
func enter(ctx context.Context, g *Gate, lane int) <-chan *Ticket {
	entered := make(chan *Ticket, 1)
	ticket, _ := enterLane(g, lane, "", time.Time{}) // nothing is refused without a deadline
	ticket.UnblockNext()
	go func() {
		if ticket.AwaitTurn(ctx) != nil {
			ticket.Release()
			return
		}
		entered <- ticket
	}()
	synctest.Wait()
	return entered
}

func TestWhatCountsAsCongestion(t *testing.T) {
	for name, c := range map[string]struct {
		trips []time.Duration
		want  bool
	}{
		"a distant cluster":     {[]time.Duration{trip, trip, trip, trip}, false},
		"one slow batch":        {[]time.Duration{time.Millisecond, time.Second, time.Millisecond}, false},
		"two slow batches":      {congested, true},
		"and a quick one":       {[]time.Duration{time.Millisecond, trip, trip, time.Millisecond}, true},
		"and eight quick ones":  {append(congested[:3:3], make([]time.Duration, 8)...), false},
		"within the threshold ": {[]time.Duration{time.Millisecond, 40 * time.Millisecond, 40 * time.Millisecond}, false},
	} {
		withGate(t, nil, func(t *testing.T, g *Gate) {
			for _, took := range c.trips {
				g.Observe(0, Sample{RTT: took})
			}
			require.Equal(t, c.want, !g.IsOpen(0), name)
			require.Equal(t, c.want, !g.IsOpen(1), "the slots share their congestion: %s", name)
			require.True(t, g.IsOpen(strict), name)
		})
	}
}

func TestRoundTripIsKnownOnlyAmidCongestion(t *testing.T) {
	withGate(t, []time.Duration{trip, trip, trip}, func(t *testing.T, g *Gate) { require.Zero(t, g.RoundTrip(), "a distant cluster") })
	withGate(t, congested, func(t *testing.T, g *Gate) {
		require.Equal(t, trip, g.RoundTrip().Round(time.Millisecond))
		<-time.After(5 * time.Second)
		require.Zero(t, g.RoundTrip(), "nothing answers any more")
	})
}

func TestLanesTakeTurnsInOrder(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		first := <-enter(t.Context(), g, 1)
		gone, leave := context.WithCancel(t.Context())
		abandoned, second, third := enter(gone, g, 3), enter(t.Context(), g, 2), enter(t.Context(), g, 1)
		beside := enter(t.Context(), g, 2)
		leave()
		synctest.Wait()
		require.Empty(t, second)

		first.Release()
		synctest.Wait()
		require.Empty(t, abandoned)
		require.Same(t, (<-second).turn, (<-beside).turn)
		require.Empty(t, third)

		began := time.Now()
		(<-third).Release()
		require.Equal(t, 3*trip, time.Since(began).Round(time.Millisecond), "the second turn gets no answer")
	})
}

func TestTurnEndsWithItsBatch(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		<-enter(t.Context(), g, 0)
		next := enter(t.Context(), g, 1)
		<-time.After(trip)
		g.Observe(0, Sample{RTT: 2 * trip})
		g.Observe(2, Sample{RTT: trip})
		synctest.Wait()
		require.Empty(t, next, "one batch is older than the turn, and the other is of another lane")
		g.Observe(0, Sample{RTT: trip})
		synctest.Wait()
		require.Len(t, next, 1)
	})
}

func TestEachLaneHasItsOwnBaseline(t *testing.T) {
	withGate(t, []time.Duration{time.Millisecond}, func(t *testing.T, g *Gate) {
		const distant = slots - 1
		for range 3 {
			g.Observe(distant, Sample{RTT: trip})
		}
		require.True(t, g.IsOpen(distant))
	})
}

func TestTierOpensWhenItsCongestionEnds(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		for _, took := range congested {
			g.Observe(strict, Sample{RTT: took})
		}
		<-enter(t.Context(), g, 0)
		second, third := enter(t.Context(), g, 1), enter(t.Context(), g, strict)
		relieve := func(lane int) {
			for !g.IsOpen(lane) {
				g.Observe(lane, Sample{RTT: time.Millisecond})
			}
			synctest.Wait()
		}
		relieve(strict)
		require.Empty(t, second)
		require.Len(t, third, 1)
		relieve(2)
		require.Len(t, second, 1)
	})
}

func TestOnlyLastingCongestionRefuses(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		try := func(patience time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			ticket, err := enterLane(g, 1, "job", time.Now().Add(patience))
			defer ticket.Release()
			if err != nil {
				return err
			}
			return ticket.AwaitTurn(ctx)
		}
		require.NoError(t, try(time.Millisecond), "nothing is in flight")
		ticket := <-enter(t.Context(), g, 0)
		require.ErrorIs(t, try(trip/4), context.DeadlineExceeded, "both batches may have met one election")
		require.ErrorIs(t, try(trip), errs.ErrBusy)
		time.AfterFunc(trip, ticket.Release)
		require.NoError(t, try(2*trip), "the next turn needs no margin")

		g.Observe(1, Sample{RTT: time.Millisecond})
		require.False(t, g.IsOpen(1))
		ticket = <-enter(t.Context(), g, 0)
		<-time.After(trip / 2)
		time.AfterFunc(time.Millisecond, ticket.Release)
		require.NoError(t, try(trip/4), "the last batch was quick")

		<-time.After(5 * time.Second)
		require.NoError(t, try(time.Millisecond))
		require.True(t, g.IsOpen(1), "the round trips are too old")
	})
}

// confirm has a batch that was sent amid the congestion come back slow.
func confirm(g *Gate) {
	<-time.After(trip + time.Millisecond)
	g.Observe(0, Sample{RTT: trip})
}

func TestOnlyOneProbePassesPerRoundTrip(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		confirm(g)
		passed := 0
		for range 100 { // calls that give up before any answer could come
			ticket, err := enterLane(g, 1, "job", time.Now().Add(trip/10))
			if err == nil {
				passed++
			} else {
				require.ErrorIs(t, err, errs.ErrBusy)
			}
			<-time.After(trip / 10)
			ticket.Release()
		}
		require.InDelta(t, 10, passed, 1)
	})
}

func TestLateTurnIsRefused(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		<-enter(t.Context(), g, 0) // it gets no answer, so it lasts three round trips
		ticket, err := enterLane(g, 1, "job", time.Now().Add(trip*7/2))
		require.NoError(t, err, "the congestion is not confirmed yet")
		defer ticket.Release()
		<-time.After(trip + time.Millisecond)
		g.Observe(2, Sample{RTT: trip})
		require.ErrorIs(t, ticket.AwaitTurn(t.Context()), errs.ErrBusy)
	})
}

func TestTicketsOfANameKeepTheirOrder(t *testing.T) {
	withGate(t, nil, func(t *testing.T, g *Gate) {
		take := func(name string) *Ticket {
			ticket, err := enterLane(g, 0, name, time.Time{})
			require.NoError(t, err)
			return ticket
		}
		isFirst := func(ticket *Ticket) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return ticket.AwaitEarlier(ctx) == nil
		}
		first, middle, third, last, other := take("job"), take("job"), take("job"), take("job"), take("other")
		require.True(t, isFirst(first))
		require.True(t, isFirst(other))
		require.False(t, g.IsOpen(0), "a new call could overtake them")
		middle.Release()
		last.Release()
		later := take("job")
		require.False(t, isFirst(third))
		first.UnblockNext()
		first.Release()
		require.True(t, isFirst(third))
		require.False(t, isFirst(later))
		third.Release()
		require.True(t, isFirst(later))
		later.Release()
		other.Release()
		require.True(t, g.IsOpen(0))
		require.Empty(t, g.ticketQueues.tails)
	})
}

func TestOnlyAnotherPathStartsANewBaseline(t *testing.T) {
	for path, wantOpen := range map[Path]bool{{1, 2}: false, {1, 3}: true, {3, 2}: true} {
		withGate(t, nil, func(t *testing.T, g *Gate) {
			g.SetPath(0, Path{1, 2})
			g.Observe(0, Sample{RTT: time.Millisecond})
			g.SetPath(0, path)
			time.Sleep(trip)
			for range 3 {
				g.Observe(0, Sample{RTT: trip})
			}
			require.Equal(t, wantOpen, g.IsOpen(0), "%+v", path)
		})
	}
}

func TestRejectionExplainsTheMargin(t *testing.T) {
	require.ErrorContains(t, &overloadError{need: 400 * time.Millisecond, left: time.Second}, "400ms, and ctx has only 1s left; since calls have missed their deadlines, it must have 3 times")
	require.NotContains(t, (&overloadError{need: 2 * time.Second, left: time.Second}).Error(), "times")
}

func TestFailoverIsNoBaseline(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		time.Sleep(3 * time.Second)
		g.SetPath(0, Path{1, 2})
		g.Observe(0, Sample{RTT: 3 * time.Second})
		require.Less(t, g.RoundTrip(), time.Second)
	})
}

func TestLaterTurnsNeedAMarginAfterAMiss(t *testing.T) {
	withGate(t, congested, func(t *testing.T, g *Gate) {
		confirm(g)
		try := func(lane int, patience time.Duration) error {
			ticket, err := enterLane(g, lane, "job", time.Now().Add(patience))
			t.Cleanup(ticket.Release)
			return err
		}
		require.NoError(t, try(0, 4*trip))
		require.NoError(t, try(1, 4*trip))
		require.NoError(t, try(2, 4*trip))
		g.recordMissLocked()
		require.NoError(t, try(1, 4*trip))
		require.ErrorIs(t, try(2, 8*trip), errs.ErrBusy, "it would need over a third of its time")
		require.NoError(t, try(2, 10*trip))
	})
}

// enterLane returns a ticket that has entered a lane, or else releases the ticket.
func enterLane(g *Gate, lane int, name string, deadline time.Time) (*Ticket, error) {
	ticket := g.NewTicket(name)
	if err := ticket.Enter(lane, deadline); err != nil {
		ticket.Release()
		return nil, err
	}
	return ticket, nil
}
