package mux

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDeferredMessagesLeaveWithTheEarliest(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		mine, theirs := r.open(t, false)
		for range 2 { // the timer is reused
			began, writes := time.Now(), r.writes.Load()
			delays := []time.Duration{time.Minute, time.Second, time.Hour}
			for _, delay := range delays {
				require.True(t, mine.TrySendWithin([]byte(delay.String()), delay))
			}
			for _, delay := range delays {
				requireReceives(t, theirs, delay.String())
			}
			require.Equal(t, time.Second, time.Since(began))
			require.Equal(t, writes+1, r.writes.Load())
		}
	})
}

func TestSendTakesDeferredMessagesAlong(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		mine, theirs := r.open(t, false)
		began := time.Now()
		require.True(t, mine.TrySendWithin([]byte("first"), time.Second))
		require.NoError(t, mine.Send([]byte("second")))
		requireReceives(t, theirs, "first")
		requireReceives(t, theirs, "second")
		require.Zero(t, time.Since(began))
	})
}

func TestReplyWaitsForTheOtherReplies(t *testing.T) {
	const limit, otherAt = time.Second, time.Millisecond
	for name, c := range map[string]struct {
		message string
		other   func(*Stream)
		want    time.Duration
	}{
		"the other replies":   {"reply", func(s *Stream) { s.TrySend([]byte("reply")) }, otherAt},
		"the other closes":    {"reply", (*Stream).Close, otherAt},
		"the other is silent": {"reply", func(*Stream) {}, limit},
		"not a reply":         {"grant", func(*Stream) {}, 0},
	} {
		withRig(t, func(_, acceptor *Config) {
			acceptor.ReplyDelay, acceptor.IsReply = limit, func(msg []byte) bool { return string(msg) == "reply" }
		}, func(t *testing.T, r *rig) {
			mine, theirs := r.open(t, false)
			myOther, theirOther := r.open(t, false)
			began := time.Now()
			require.True(t, mine.TrySendDeferrable([]byte("renew"), time.Hour))
			require.True(t, myOther.TrySendDeferrable([]byte("renew"), time.Hour))
			mine.Flush()
			synctest.Wait()
			require.NoError(t, theirs.Send([]byte(c.message)))
			defer time.AfterFunc(otherAt, func() { c.other(theirOther) }).Stop()
			requireReceives(t, mine, c.message)
			require.Equal(t, c.want, time.Since(began), name)
		})
	}
}

func TestFlushDoesNotWaitForAStarvedWriter(t *testing.T) {
	const schedulingDelay = time.Second
	withRig(t, func(dialer, _ *Config) {
		start := dialer.Go
		dialer.Go = func(f func()) bool { return start(func() { <-time.After(schedulingDelay); f() }) }
	}, func(t *testing.T, r *rig) {
		mine, theirs := r.open(t, false)
		synctest.Wait()
		began := time.Now()
		require.NoError(t, mine.Send([]byte("batch")))
		require.True(t, mine.TrySendWithin([]byte("renewal"), time.Hour))
		mine.Flush()
		requireReceives(t, theirs, "batch")
		requireReceives(t, theirs, "renewal")
		require.Zero(t, time.Since(began))

		require.NoError(t, mine.Send([]byte("next")))
		requireReceives(t, theirs, "next")
		require.Equal(t, schedulingDelay, time.Since(began), "the writer takes what is queued when it runs")
	})
}
