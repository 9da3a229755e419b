package peer

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// simulatedConn returns a connection to a replica that calls handle for each message, and that replica's host.
func simulatedConn(t *testing.T, handle func()) (*Conn, *simnet.Host) {
	network := simnet.New(simnet.Config{})
	start := func(id uint64) (*Transport, *simnet.Host) {
		host := network.NewHost("")
		listener, err := host.Listen(":7000")
		require.NoError(t, err)
		store, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
		require.NoError(t, err)
		transport := New(Config{
			Self:  Identity{Cluster: "test", Replica: id, DiskID: DiskID{byte(id)}, Address: host.IP().String() + ":7000"},
			Store: store, Listener: listener, Network: Network{Dial: host.Dial}, Logger: slog.New(slog.DiscardHandler),
			Receive: func(uint64, Kind, []byte) error { handle(); return nil },
		})
		transport.Open()
		t.Cleanup(func() { require.NoError(t, transport.Close()) })
		return transport, host
	}
	sender, _ := start(1)
	receiver, host := start(2)
	conn, err := sender.Dial(t.Context(), 2, receiver.cfg.Self.Address)
	require.NoError(t, err)
	return conn, host
}

func TestWriteToAStuckReceiverTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := simulatedConn(t, func() { <-t.Context().Done() })
		require.NoError(t, conn.Send(kindTest, nil))
		sent := make(chan error, 1)
		go func() { sent <- conn.Send(kindTest, make([]byte, 4<<20)) }()
		select {
		case err := <-sent:
			require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		case <-time.After(time.Hour):
			t.Fatal("the write still blocks")
		}
		require.ErrorIs(t, conn.AwaitAck(t.Context()), ErrClosed, "nothing may follow half a frame")
	})
}

func TestLongWriteOverASlowPathSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, host := simulatedConn(t, func() {})
		host.SetBandwidth(26_000) // the least that a snapshot transfer needs
		require.NoError(t, conn.Send(kindTest, make([]byte, 4<<20)))
		require.NoError(t, conn.RequestAck())
		require.NoError(t, conn.AwaitAck(t.Context()))
	})
}

// The deadline of a message must not fail the keepalives that follow it.
func TestIdleConnectionOutlivesItsWriteDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := simulatedConn(t, func() {})
		for range 2 {
			require.NoError(t, conn.RequestAck())
			require.NoError(t, conn.AwaitAck(t.Context()))
			<-time.After(2 * conn.t.baseTimeoutTimes(writeTimeoutFactor))
		}
	})
}

func TestShutdownLosesNothingAtASlowReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const messages = 12 // more than the receiver's buffers hold
		var handled atomic.Int32
		conn, _ := simulatedConn(t, func() {
			<-time.After(BaseTimeout(0))
			handled.Add(1)
		})
		for range messages {
			require.NoError(t, conn.Send(kindTest, make([]byte, 64<<10)))
		}
		conn.Shutdown(t.Context())
		<-time.After(time.Hour)
		require.EqualValues(t, messages, handled.Load())
	})
}

func TestShutdownEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := simulatedConn(t, func() { <-t.Context().Done() })
		require.NoError(t, conn.Send(kindTest, nil))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		started := time.Now()
		conn.Shutdown(ctx)
		require.Equal(t, time.Minute, time.Since(started))
		require.Error(t, conn.Send(kindTest, nil))
	})
}
