package replica

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// heldReads is a readQueue with one slot, whose requests end when the test says so.
type heldReads struct {
	*readQueue
	requests chan chan error
}

func newHeldReads() heldReads {
	requests := make(chan chan error, 10)
	return heldReads{requests: requests, readQueue: newReadQueue(2*maxReadsInFlight, func(ctx context.Context) error {
		answer := make(chan error)
		requests <- answer
		select {
		case err := <-answer:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}, func() time.Duration { return time.Second })}
}

func (q heldReads) call(ctx context.Context) chan error {
	result := make(chan error, 1)
	go func() { result <- q.do(ctx) }()
	synctest.Wait()
	return result
}

func (q heldReads) answer(err error) {
	<-q.requests <- err
	synctest.Wait()
}

// A request that was sent before the call may miss a commit.
func TestReadsShareOnlyALaterRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, errSecond := newHeldReads(), errors.New("second request")
		first, second, third := q.call(t.Context()), q.call(t.Context()), q.call(t.Context())
		require.Len(t, q.requests, 1)
		q.answer(nil)
		require.NoError(t, <-first)

		fourth := q.call(t.Context())
		require.Len(t, q.requests, 1)
		q.answer(errSecond)
		require.ErrorIs(t, <-second, errSecond)
		require.ErrorIs(t, <-third, errSecond)
		require.Empty(t, fourth)
		q.answer(nil)
		require.NoError(t, <-fourth)
	})
}

func TestSharedReadEndsWithItsLastCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHeldReads()
		early, cancelEarly := context.WithCancel(t.Context())
		late, cancelLate := context.WithCancel(t.Context())
		q.call(t.Context())
		second, third := q.call(early), q.call(late)
		q.answer(nil)
		<-q.requests // it is lost
		retry := q.call(t.Context())

		cancelEarly()
		require.ErrorIs(t, <-second, context.Canceled)
		synctest.Wait()
		require.Empty(t, third)
		require.Empty(t, q.requests)

		cancelLate()
		require.ErrorIs(t, <-third, context.Canceled)
		q.answer(nil)
		require.NoError(t, <-retry)
	})
}

func TestReadAfterAnAbandonedBatchIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHeldReads()
		ctx, cancel := context.WithCancel(t.Context())
		q.call(t.Context())
		abandoned := q.call(ctx)
		cancel()
		require.ErrorIs(t, <-abandoned, context.Canceled)
		next := q.call(t.Context())
		q.answer(nil)
		q.answer(nil)
		require.NoError(t, <-next)
		require.Empty(t, q.requests)
	})
}

func TestLostReadDelaysTheNextUntilItIsOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newHeldReads()
		q.call(t.Context())
		<-q.requests // it is lost
		next := q.call(t.Context())
		time.Sleep(q.overdue() - time.Millisecond)
		require.Empty(t, q.requests)
		time.Sleep(time.Millisecond)
		synctest.Wait()
		require.Len(t, q.requests, 1)
		q.answer(nil)
		require.NoError(t, <-next)
		synctest.Wait()
		require.Empty(t, q.permits, "the later request has answered the lost one too")
	})
}

func TestReadIsConfirmedOnlyByALaterSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		requests := make(chan chan error)
		q := newReadQueue(1, func(ctx context.Context) error {
			answer := make(chan error)
			requests <- answer
			select {
			case err := <-answer:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}, func() time.Duration { return time.Second })
		var answers, results [4]chan error
		for i := range results {
			results[i] = make(chan error, 1)
			go func() { results[i] <- q.do(t.Context()) }()
			answers[i] = <-requests
		}
		answers[3] <- io.EOF
		require.ErrorIs(t, <-results[3], io.EOF)
		answers[1] <- nil
		require.NoError(t, <-results[0])
		require.NoError(t, <-results[1])
		synctest.Wait()
		require.Empty(t, results[2])
	})
}
