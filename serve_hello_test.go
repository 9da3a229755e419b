package quorumlock

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
)

// A muteLink keeps the hello that is sent over it, and answers nothing.
type muteLink struct {
	hello  []byte
	closed chan struct{}
}

func (l *muteLink) Send(frame []byte) error {
	l.hello = frame
	return nil
}

func (l *muteLink) Receive() ([]byte, error) {
	<-l.closed
	return nil, context.Canceled
}

func (l *muteLink) Close() { nudge(l.closed) }

// heldBack returns a way on which the first hello arrives only when deliver is called, and the end of its link never does.
func (b *addressBook) heldBack() (dial link.Dial, deliver func()) {
	b.way.Reach(1)
	first := &muteLink{closed: make(chan struct{}, 1)}
	dial = func(ctx context.Context) (link.Stream, error) {
		if first.hello == nil {
			return first, nil
		}
		return b.way.Dial(ctx)
	}
	return dial, func() {
		s, err := b.way.Dial(b.t.Context())
		require.NoError(b.t, err)
		require.NoError(b.t, s.Send(first.hello))
		elapse(2 * greetTime)
	}
}

// A hello that arrives after its attempt was given up ends neither the client nor its link.
func TestAbandonedHelloHasNoEffect(t *testing.T) {
	for _, c := range []struct{ resumable, again bool }{{true, true}, {true, false}, {false, false}} {
		withAddressBook(t, fmt.Sprintf("%+v", c), func(t *testing.T, b *addressBook) {
			b.lead(b.cluster(func(o *Options) { o.Groups = 3 })[1])
			var route link.Route
			if c.resumable {
				route.Identity = &link.Identity{Secret: newSecret()}
			}
			dial, deliver := b.heldBack()
			if route.Dial = dial; c.again { // else the same call makes another attempt
				_, err := b.connect(shortly(t, time.Second), route)
				require.ErrorIs(t, err, context.DeadlineExceeded)
			}
			client := b.client(route)
			h, stream := b.hold(client, "job"), client.up.stream.Load()
			deliver()
			require.NoError(t, h.Validate(soon(t)))
			require.Same(t, stream, client.up.stream.Load())
		})
	}
}

// A client of an older version confirms nothing, so the replica looks whether it has hung up.
func TestAbandonedHelloOfAnOlderVersion(t *testing.T) {
	withAddressBook(t, "hung up", func(t *testing.T, b *addressBook) {
		b.lead(b.cluster(nil)[1])
		b.way.Reach(1)
		id := &link.Identity{Secret: newSecret()}
		h := b.hold(b.client(link.Route{Identity: id}), "job")
		s, err := b.way.Dial(t.Context())
		require.NoError(t, err)
		require.NoError(t, s.Send(jsonFrame(frameHello, hello{Secret: id.Secret, TTL: DefaultSessionTTL, Level: identityLevel - 1, Mark: 7})))
		s.Close()
		elapse(time.Second)
		require.NoError(t, h.Validate(soon(t)))
	})
}
