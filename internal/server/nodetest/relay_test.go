package server_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A slowLink is a replica's end of a link whose sends take time. Closing it aborts a send, as with a socket.
type slowLink struct {
	link.Stream
	sendTime time.Duration
	closed   chan struct{}
}

func (l *slowLink) Send(frame []byte) error {
	select {
	case <-time.After(l.sendTime):
	case <-l.closed:
	}
	return l.Stream.Send(frame)
}

func (l *slowLink) Close() {
	l.Stream.Close()
	close(l.closed)
}

// getRefusedThroughRelay sends a hello that the owner of slot 0 refuses to another replica. It returns the client's end
// of the link once the owner has hung up.
func getRefusedThroughRelay(t *testing.T, l *simtest.Links, sendTime time.Duration) link.Stream {
	require.NoError(t, simtest.Acquired(t, l.Node(1), simtest.NameInSlot(0, 0)).Release(simtest.Soon(t))) // so that the slot has an owner
	synctest.Wait()
	relay := door.Core(l.Node(simtest.SlotOrder(l.Node(1))[1]))
	client, server := link.Pipe()
	go func() {
		_ = relay.Serve(t.Context(), &link.Caller{MaxClients: 10}, &slowLink{server, sendTime, make(chan struct{})})
	}()
	hello := simtest.Hello(simtest.RandomSecret())
	hello.Revision = 0
	require.NoError(t, client.Send(new(protocol.SlotHello).Frame()))
	require.NoError(t, client.Send(protocol.JSONFrame(protocol.FrameHello, hello)))
	simtest.Elapse(quorumlock.DefaultElectionTimeout / 4)
	return client
}

func TestRelayPassesOnWhyTheOwnerHungUp(t *testing.T) {
	for name, later := range map[string][]byte{
		"a client that waits":       nil,
		"a client that sends ahead": provisionalBatch(1, simtest.NameInSlot(0, 0)),
	} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
				const sendTime = quorumlock.DefaultElectionTimeout / 2
				s := getRefusedThroughRelay(t, l, sendTime)
				if later != nil {
					require.NoError(t, s.Send(later))
				}
				var w protocol.Welcome
				(&simtest.Forger{T: t, Stream: s}).Next(protocol.FrameWelcome, &w)
				require.ErrorContains(t, w.Err(), errs.UpgradeStep)

				refusedAt := time.Now()
				_, err := s.Receive()
				require.Error(t, err)
				require.Zero(t, time.Since(refusedAt), "the link ends with its last frame")
			})
		})
	}
}

func TestRelayGivesUpOnAClientThatReadsNothing(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		s := getRefusedThroughRelay(t, l, time.Hour)
		began := time.Now()
		_, err := s.Receive()
		require.Error(t, err)
		require.Less(t, time.Since(began), quorumlock.DefaultElectionTimeout)
	})
}
