package mux

import (
	"bytes"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A rig joins two ends by a link without a buffer, so a write waits for the other end to read.
type rig struct {
	dialer, acceptor *Conn
	accepted         chan *Stream
	writes           atomic.Int32 // of the dialling end
	frozen           chan struct{}
	running          sync.WaitGroup
}

func withRig(t *testing.T, change func(dialer, acceptor *Config), test func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancel(t.Context())
		r := &rig{accepted: make(chan *Stream, 100), frozen: make(chan struct{}, 1)}
		up, down := make(chan []byte), make(chan []byte)
		config := func(out chan []byte) Config {
			return Config{Close: end, MaxUnread: math.MaxInt, MaxStreams: math.MaxInt,
				Go: func(f func()) bool { r.running.Go(f); return true },
				Send: func(frame []byte) error {
					if out == up {
						r.writes.Add(1)
					}
					select {
					case out <- bytes.Clone(frame):
					case <-ctx.Done():
					}
					return ctx.Err()
				}}
		}
		receive := func(in chan []byte) func() ([]byte, error) {
			return func() ([]byte, error) {
				select {
				case frame := <-in:
					if in == up && len(r.frozen) > 0 {
						<-ctx.Done()
					}
					return frame, ctx.Err()
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}
		}
		dialer, acceptor := config(up), config(down)
		acceptor.Accept = func(s *Stream) {
			r.accepted <- s
			<-ctx.Done()
		}
		if change != nil {
			change(&dialer, &acceptor)
		}
		r.dialer, r.acceptor = New(dialer), New(acceptor)
		r.running.Go(func() { r.dialer.Serve(ctx, receive(down)) })
		r.running.Go(func() { r.acceptor.Serve(ctx, receive(up)) })
		defer r.running.Wait()
		defer end()
		test(t, r)
	})
}

// open returns both ends of a new stream.
func (r *rig) open(t *testing.T, backpressure bool) (mine, theirs *Stream) {
	mine, err := r.dialer.Open(backpressure)
	require.NoError(t, err)
	require.NoError(t, mine.Send([]byte("hello")))
	theirs = <-r.accepted
	requireReceives(t, theirs, "hello")
	synctest.Wait()
	return mine, theirs
}

func requireReceives(t *testing.T, s *Stream, want string) {
	t.Helper()
	frame, err := s.Receive()
	require.NoError(t, err)
	require.Equal(t, want, string(frame))
}

func requireEnded(t *testing.T, s *Stream) {
	t.Helper()
	_, err := s.Receive()
	require.ErrorIs(t, err, ErrClosed)
	require.ErrorIs(t, s.Send([]byte("x")), ErrClosed)
}

// Both ends answer inline, and frames are long enough to fill any buffer: neither may wait for the other for good.
func TestStreamsDeliverWholeFramesInOrder(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		var callers sync.WaitGroup
		for i := range 8 {
			random := testenv.Rand(t, uint64(i))
			var frames [][]byte
			for k := range 40 {
				size := []int{0, 1, 100, maxFragmentSize - 1, maxFragmentSize, maxFragmentSize + 1, 2 * maxFrameSize}[random.IntN(7)]
				frames = append(frames, bytes.Repeat([]byte{byte(40*i + k)}, size))
			}
			mine, theirs := r.open(t, false)
			Consume(theirs, testConsumer{
				try:    func(frame []byte) bool { return len(frame) != 100 && theirs.Send(frame) == nil },
				handle: theirs.Send,
			})
			next := 0
			handle := func(frame []byte) bool {
				assert.True(t, bytes.Equal(frames[next], frame), "frame %d of stream %d", next, i)
				if next++; next == len(frames) {
					mine.Close()
				} else if next+1 < len(frames) {
					assert.NoError(t, mine.Send(frames[next+1]))
				}
				return true
			}
			callers.Go(func() {
				assert.NoError(t, mine.Send(frames[0]))
				assert.NoError(t, mine.Send(frames[1]))
				ended := make(chan error, 1)
				Consume(mine, testConsumer{try: handle, handle: func(frame []byte) error { handle(frame); return nil }, ended: ended})
				assert.ErrorIs(t, <-ended, ErrClosed)
				assert.Equal(t, len(frames), next)
			})
		}
		callers.Wait()
	})
}

func TestCloseFollowsWhatWasSent(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		mine, theirs := r.open(t, false)
		other, _ := r.open(t, false)
		require.NoError(t, theirs.Send([]byte("refused")))
		theirs.Close()
		synctest.Wait()
		requireReceives(t, mine, "refused")
		requireEnded(t, mine)
		require.NoError(t, other.Send(nil))

		r.acceptor.Close()
		requireEnded(t, other)
		_, err := r.dialer.Open(false)
		require.ErrorIs(t, err, ErrClosed)
	})
}

func TestSlowReceiverLosesOnlyItsStream(t *testing.T) {
	for name, frame := range map[string][]byte{"long frames": make([]byte, 300), "empty frames": nil} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(_, acceptor *Config) { acceptor.MaxUnread = 1000 }, func(t *testing.T, r *rig) {
				flood, _ := r.open(t, false)
				mine, theirs := r.open(t, false)
				for range 40 {
					_ = flood.Send(frame)
					require.NoError(t, mine.Send(frame))
					requireReceives(t, theirs, string(frame))
				}
				requireEnded(t, flood)
			})
		})
	}
}

func TestStreamsAreBounded(t *testing.T) {
	withRig(t, func(_, acceptor *Config) { acceptor.MaxStreams = 2 }, func(t *testing.T, r *rig) {
		first, _ := r.open(t, false)
		r.open(t, false)
		first.Close() // it counts until its server has returned
		third, err := r.dialer.Open(false)
		require.NoError(t, err)
		require.NoError(t, third.Send(nil))
		requireEnded(t, third)
		require.Empty(t, r.accepted)
	})
}

func TestFrozenPeer(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		own, _ := r.open(t, false)
		relayed, _ := r.open(t, true)
		require.Zero(t, r.dialer.AckWait())
		r.frozen <- struct{}{}
		for range 10 {
			require.NoError(t, own.Send(make([]byte, maxFrameSize)), "a caller does not wait")
		}
		sent := make(chan error, 1)
		go func() { sent <- relayed.Send(nil) }()
		synctest.Wait()
		require.Empty(t, sent, "a relay does")
		relayed.Close()
		require.ErrorIs(t, <-sent, ErrClosed)
		<-time.After(time.Second)
		require.Equal(t, time.Second, r.dialer.AckWait())
	})
}

func TestAnswersToOneFrameShareAWrite(t *testing.T) {
	withRig(t, nil, func(t *testing.T, r *rig) {
		frame := []byte{protocol.FrameStreams}
		for range 5 {
			mine, _ := r.open(t, false)
			Consume(mine, testConsumer{try: func(frame []byte) bool { return mine.Send(frame) == nil }})
			frame = appendRecord(frame, record{kind: recordFinalFragment, id: mine.id, payload: []byte("x")})
		}
		synctest.Wait()
		before := r.writes.Load()
		records, err := r.dialer.Deliver(frame)
		require.NoError(t, err)
		synctest.Wait()
		require.Equal(t, 5, records)
		require.Equal(t, before+1, r.writes.Load())
	})
}

func TestIdleLinkEnds(t *testing.T) {
	withRig(t, func(dialer, _ *Config) { dialer.IdleTimeout = time.Minute }, func(t *testing.T, r *rig) {
		mine, _ := r.open(t, false)
		<-time.After(time.Hour)
		mine.Close()
		<-time.After(time.Minute - time.Second)
		require.False(t, r.dialer.Closed())
		<-time.After(2 * time.Second)
		require.True(t, r.dialer.Closed())
	})
}

// deliverTo has a new accepting end act on records, and returns the ids of its streams.
func deliverTo(records []byte) (accepted []uint64, err error) {
	var running sync.WaitGroup
	var mu sync.Mutex
	c := New(Config{Send: func([]byte) error { return nil }, Close: func() {}, MaxStreams: 4, MaxUnread: 100,
		Go: func(f func()) bool { running.Go(f); return true },
		Accept: func(s *Stream) {
			for _, err := s.Receive(); err == nil; _, err = s.Receive() {
			}
			mu.Lock()
			defer mu.Unlock()
			accepted = append(accepted, s.id)
		}})
	_, err = c.Deliver(append([]byte{protocol.FrameStreams}, records...))
	c.Close()
	running.Wait()
	return accepted, err
}

var malformed = map[string][]byte{
	"no id":            {recordFinalFragment},
	"no length":        {recordFinalFragment, 1},
	"short payload":    {recordFinalFragment, 1, 2, 'x'},
	"unknown kind":     {0, 1, 0},
	"an id used twice": {recordOpen, 1, 0, recordClose, 1, 0, recordOpen, 1, 0},
}

func TestMalformedRecords(t *testing.T) {
	for name, records := range malformed {
		_, err := deliverTo(records)
		require.ErrorIs(t, err, protocol.ErrMalformed, name)
	}
	accepted, err := deliverTo([]byte{recordFinalFragment, 9, 1, 'x', recordOpen, 1, 0})
	require.NoError(t, err, "a record may cross the close of its stream")
	require.Equal(t, []uint64{1}, accepted)
}

func FuzzDeliver(f *testing.F) {
	for _, records := range malformed {
		f.Add(records)
	}
	f.Add([]byte{recordOpen, 1, 0, recordFragment, 1, 1, 'x', recordFinalFragment, 1, 0, recordAck, 0, 0})
	f.Fuzz(func(t *testing.T, records []byte) {
		if _, err := deliverTo(records); err != nil {
			require.ErrorIs(t, err, protocol.ErrMalformed)
		}
	})
}

func TestCallerDoesNotWaitBehindAnotherWriter(t *testing.T) {
	var stuck atomic.Bool
	var free chan struct{}
	withRig(t, func(dialer, _ *Config) {
		send := dialer.Send
		dialer.LinkBusy = stuck.Load
		dialer.Send = func(frame []byte) error {
			if stuck.Load() {
				<-free
			}
			return send(frame)
		}
	}, func(t *testing.T, r *rig) {
		free = make(chan struct{}) // of the bubble
		mine, theirs := r.open(t, false)
		Consume(mine, testConsumer{})
		stuck.Store(true)
		require.NoError(t, mine.Send([]byte("renewal")))
		close(free)
		requireReceives(t, theirs, "renewal")
	})
}
