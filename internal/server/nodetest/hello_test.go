package server_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A muteLink keeps the hello that is sent over it, and answers nothing.
type muteLink struct {
	hello  atomic.Pointer[[]byte] // each attempt to connect has a goroutine of its own
	closed chan struct{}
	once   sync.Once
}

func (l *muteLink) Send(frame []byte) error {
	l.hello.Store(&frame)
	return nil
}

func (l *muteLink) Receive() ([]byte, error) {
	<-l.closed
	return nil, context.Canceled
}

func (l *muteLink) Close() { l.once.Do(func() { close(l.closed) }) }

// heldBack returns a way on which the first hello arrives only when deliver is called, and the end of its link never does.
func heldBack(b *simtest.AddressBook) (dial link.Dial, deliver func()) {
	b.Way.SetReachable(1)
	first := &muteLink{closed: make(chan struct{})}
	dial = func(ctx context.Context) (link.Stream, error) {
		if first.hello.Load() == nil {
			return first, nil
		}
		return b.Way.Dial(ctx)
	}
	return dial, func() {
		s, err := b.Way.Dial(b.T.Context())
		require.NoError(b.T, err)
		require.NoError(b.T, s.Send(*first.hello.Load()))
		simtest.Elapse(2 * protocol.HandshakeTimeout(0))
	}
}

// A hello that arrives after its attempt was given up ends neither the client nor its link.
func TestAbandonedHelloHasNoEffect(t *testing.T) {
	for _, c := range []struct{ resumable, again bool }{{true, true}, {true, false}, {false, false}} {
		simtest.RunWithAddressBook(t, fmt.Sprintf("%+v", c), func(t *testing.T, b *simtest.AddressBook) {
			b.Lead(b.Cluster(func(o *quorumlock.Options) { o.Groups = 3 })[1])
			var route link.Route
			if c.resumable {
				route.Identity = &link.Identity{Secret: simtest.RandomSecret()}
			}
			dial, deliver := heldBack(b)
			var dials atomic.Int32
			route.Dial = func(ctx context.Context) (link.Stream, error) {
				dials.Add(1)
				return dial(ctx)
			}
			if c.again { // else the same call makes another attempt
				_, err := b.Connect(testenv.Shortly(t, time.Second), route)
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
			client := b.Client(route)
			h, before := b.Hold(client, "job"), dials.Load()
			deliver()
			require.NoError(t, h.Validate(simtest.Soon(t)))
			require.Equal(t, before, dials.Load(), "it has needed another link")
		})
	}
}

func TestOlderClientIsRefused(t *testing.T) {
	toSlot := protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{})
	for name, first := range map[string][][]byte{"by a replica": nil, "by a slot": {toSlot}} {
		simtest.RunWithAddressBook(t, name, func(t *testing.T, b *simtest.AddressBook) {
			b.Lead(b.Cluster(nil)[1])
			b.Way.SetReachable(1)
			s, err := b.Way.Dial(t.Context())
			require.NoError(t, err)
			defer s.Close()
			hello := simtest.Hello(simtest.RandomSecret())
			hello.Revision = 0
			for _, frame := range append(first, protocol.JSONFrame(protocol.FrameHello, hello)) {
				require.NoError(t, s.Send(frame))
			}
			var w protocol.Welcome
			(&simtest.Forger{T: t, Stream: s}).Next(protocol.FrameWelcome, &w)
			require.Zero(t, w.Client)
			require.False(t, w.WouldAccept, "it must not leave its cluster for this one")
			require.ErrorIs(t, w.Err(), quorumlock.ErrBusy)
			require.ErrorContains(t, w.Err(), errs.UpgradeStep)
		})
	}
}

// A client of release d59d7776 takes a replica that omits these fields for an older one.
func TestWelcomeHasTheFlagsOfTheLastRelease(t *testing.T) {
	simtest.RunWithAddressBook(t, "on a main link", func(t *testing.T, b *simtest.AddressBook) {
		b.Lead(b.Cluster(nil)[1])
		b.Way.SetReachable(1)
		s, err := b.Way.Dial(t.Context())
		require.NoError(t, err)
		defer s.Close()
		require.NoError(t, s.Send(protocol.JSONFrame(protocol.FrameHello, simtest.Hello(simtest.RandomSecret()))))
		var w map[string]any
		(&simtest.Forger{T: t, Stream: s}).Next(protocol.FrameWelcome, &w)
		require.Subset(t, w, map[string]any{"Revision": 1.0, "Streams": true})
	})
}

func TestReplicaAllowsASlowHandshakeButNoEndlessOne(t *testing.T) {
	simtest.RunWithAddressBook(t, "no hello", func(t *testing.T, b *simtest.AddressBook) {
		b.Lead(b.Cluster(nil)[1])
		b.Way.SetReachable(1)
		s, err := b.Way.Dial(t.Context())
		require.NoError(t, err)
		defer s.Close()
		began := time.Now()
		_, err = s.Receive()
		require.Error(t, err)
		require.Equal(t, 16*quorumlock.DefaultElectionTimeout, time.Since(began))
	})
}
