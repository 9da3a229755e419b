package replica

import (
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// frames is a connection over which a running replica sends another one what it likes.
func (c *replicas) frames(from, to uint64) *peer.Conn {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), enough)
	defer cancel()
	conn, err := c.running[from].host.(*Replica).peers.Dial(ctx, to, c.options[to].Address)
	require.NoError(c.t, err)
	c.t.Cleanup(conn.Close)
	return conn
}

// awaitGoodbye waits until a replica has heard one.
func (c *replicas) awaitGoodbye(id uint64) {
	c.t.Helper()
	select {
	case <-c.running[id].left:
	case <-time.After(enough):
		require.Fail(c.t, "no goodbye")
	}
}

// A goodbye is known to who hears it until a later incarnation of its sender is met, and one of
// an earlier incarnation that comes late changes nothing.
func TestReplicaGoodbye(t *testing.T) { synctest.Test(t, testReplicaGoodbye) }

func testReplicaGoodbye(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.propose(1, "met by all")
	c.converge(1)
	for _, id := range []uint64{1, 2} {
		c.frames(3, id) // they have met now
	}
	former := c.running[3].Epoch
	c.running[3].host.AnnounceLeave()
	for _, id := range []uint64{1, 2} {
		require.Equal(t, map[uint64]bool{3: true}, c.running[id].host.LeftGracefully(), "Goodbye waits until it is heard")
		c.awaitGoodbye(id)
	}
	require.Empty(t, c.running[3].host.LeftGracefully())

	c.close(3)
	c.open(3)
	c.propose(3, "back")
	conn := c.frames(3, 1)
	require.Empty(t, c.running[1].host.LeftGracefully())
	require.NoError(t, conn.Send(kindLeaveNotice, binary.BigEndian.AppendUint64(nil, former)))
	c.awaitGoodbye(1)
	require.Empty(t, c.running[1].host.LeftGracefully())
}

// A replica that could not be reached a moment ago hears the goodbye too.
func TestReplicaGoodbyeAfterTrouble(t *testing.T) { synctest.Test(t, testReplicaGoodbyeAfterTrouble) }

func testReplicaGoodbyeAfterTrouble(t *testing.T) {
	c, network := newSimulatedReplicas(t, 3), lab.NewPeerFaults(1)
	for id := range c.options {
		c.change(id, func(o *Config) { o.Faults = network })
	}
	c.openAll()
	c.propose(1, "met by all")
	c.frames(3, 1) // they have met now
	peers := c.running[3].host.(*Replica).peers
	c.settle()
	network.Cut(3, 1)
	_, err := peers.Dial(t.Context(), 1, c.options[1].Address)
	require.Error(t, err)
	require.Error(t, peers.Unreachable()[1])
	network.Reconnect()
	c.running[3].host.AnnounceLeave()
	c.awaitGoodbye(1)
	require.True(t, c.running[1].host.LeftGracefully()[3])
}

// Frames of kinds that a replica does not know, as a newer version may send, are ignored: what
// comes behind them on the same connection arrives. So a version without goodbyes talks
// to one that has them. A goodbye that is cut short ends its connection.
func TestReplicaIgnoresUnknownFrames(t *testing.T) { synctest.Test(t, testReplicaIgnoresUnknownFrames) }

func testReplicaIgnoresUnknownFrames(t *testing.T) {
	c := newSimulatedReplicas(t, 2)
	c.openAll()
	c.propose(1, "met")
	conn := c.frames(2, 1)
	for kind := kindLossNotice + 1; kind != 0; kind++ {
		require.NoError(t, conn.Send(kind, nil))
		require.NoError(t, conn.Send(kind, make([]byte, 1000)))
	}
	require.NoError(t, conn.Send(kindLeaveNotice, binary.BigEndian.AppendUint64(nil, c.running[2].Epoch)))
	c.awaitGoodbye(1)
	require.True(t, c.running[1].host.LeftGracefully()[2])
	c.propose(2, "goes on")

	w := &raftTransport{}
	require.ErrorIs(t, w.receive(2, kindLeaveNotice, make([]byte, 7)), errInvalidMessage)
}
