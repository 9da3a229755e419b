package mux

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
)

// A testConsumer declines every message inline and accepts it otherwise, unless its fields say more.
type testConsumer struct {
	try    func([]byte) bool
	handle func([]byte) error
	ended  chan<- error
}

func (c testConsumer) TryHandle(msg []byte) bool { return c.try != nil && c.try(msg) }

func (c testConsumer) Handle(msg []byte) error {
	if c.handle == nil {
		return nil
	}
	return c.handle(msg)
}

func (c testConsumer) Ended(err error) {
	if c.ended != nil {
		c.ended <- err
	}
}

// The next link of a client must not begin while a frame of the last is still acted on.
func TestConsumerEndsAfterItsLastMessage(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		mine, theirs := r.open(t, false)
		heard, ended := make(chan struct{}), make(chan error, 2)
		Consume(mine, testConsumer{try: func([]byte) bool { <-heard; return true }, ended: ended})
		require.NoError(t, theirs.Send([]byte("grant")))
		synctest.Wait()
		mine.Close()
		synctest.Wait()
		assert.Empty(t, ended)
		close(heard)
		r.dialer.Close()
		synctest.Wait()
		require.Len(t, ended, 1)
	})
}

func TestNoMessageOvertakesOneThatBlocks(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		mine, theirs := r.open(t, false)
		var got []string
		proceed, ended := make(chan struct{}), make(chan error, 1)
		Consume(theirs, testConsumer{ended: ended,
			try: func(msg []byte) bool {
				if string(msg) != "slow" {
					got = append(got, "inline "+string(msg))
				}
				return string(msg) != "slow"
			},
			handle: func(msg []byte) error {
				<-proceed
				got = append(got, string(msg))
				return nil
			}})
		for _, msg := range []string{"first", "slow", "last"} {
			require.NoError(t, mine.Send([]byte(msg)))
			synctest.Wait()
		}
		mine.Close()
		synctest.Wait()
		close(proceed)
		require.ErrorIs(t, <-ended, ErrClosed)
		require.Equal(t, []string{"inline first", "slow", "last"}, got)
	})
}

func TestConsumedStreamCountsUntilItEnds(t *testing.T) {
	errBad, ended := errors.New("bad message"), make(chan error, 4)
	withRig(t, func(_, acceptor *Config) {
		acceptor.MaxStreams = 1
		acceptor.Accept = func(s *Stream) {
			Consume(s, testConsumer{ended: ended, handle: func(msg []byte) error {
				if len(msg) == 0 {
					return errBad
				}
				return s.Send(msg)
			}})
		}
	}, func(t *testing.T, r *rig) {
		open := func() *Stream {
			s, err := r.dialer.Open(false)
			require.NoError(t, err)
			require.NoError(t, s.Send([]byte("hello")))
			synctest.Wait()
			return s
		}
		first := open()
		requireReceives(t, first, "hello")
		requireEnded(t, open())
		require.NoError(t, first.Send(nil))
		requireEnded(t, first)
		require.ErrorIs(t, <-ended, errBad)
		requireReceives(t, open(), "hello")
	})
}

func TestConsumeReadsALinkThatIsNotMultiplexed(t *testing.T) {
	client, server := link.Pipe()
	require.NoError(t, client.Send([]byte("only")))
	client.Close()
	var got []string
	ended := make(chan error, 1)
	Consume(server, testConsumer{ended: ended, handle: func(msg []byte) error { got = append(got, string(msg)); return nil }})
	require.Equal(t, []string{"only"}, got)
	require.Error(t, <-ended)
}

func TestTrySendNeverWaits(t *testing.T) {
	var stalled atomic.Bool
	var resume chan struct{}
	withRig(t, func(_, acceptor *Config) {
		send := acceptor.Send
		resume, acceptor.Send = make(chan struct{}), func(frame []byte) error {
			if stalled.Load() {
				<-resume
			}
			return send(frame)
		}
	}, func(t *testing.T, r *rig) {
		defer close(resume)
		relayed, theirs := r.open(t, true)
		Consume(theirs, testConsumer{ended: make(chan error, 1)})
		r.frozen <- struct{}{}
		stalled.Store(true)
		require.True(t, theirs.TrySend([]byte("short")))
		for _, s := range []*Stream{relayed, theirs} {
			sent := 0
			for s.TrySend(make([]byte, maxFragmentSize)) {
				sent += maxFragmentSize
				synctest.Wait()
			}
			require.Positive(t, sent)
			require.Less(t, sent, 4*maxFrameSize)
		}
	})
}
