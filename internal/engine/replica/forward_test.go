package replica

import (
	"context"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestTagIsKnownAgain(t *testing.T) {
	f := newForwarder()
	cmd, number, applied := f.register([]byte("entry"))
	again, entry := splitProposalID(cmd[1:])
	require.Equal(t, number, again)
	require.Equal(t, "entry", string(entry))

	f.notifyApplied([]uint64{number + 1, number - 1})
	select {
	case <-applied:
		t.Fatal("another's number")
	default:
	}
	f.notifyApplied([]uint64{number})
	<-applied
	f.notifyApplied([]uint64{number}) // applied twice
	f.forget(number)
	require.Empty(t, f.waiting)

	for _, short := range [][]byte{nil, {}, {1, 2, 3, 4, 5, 6, 7}} {
		_, cmd := splitProposalID(short)
		require.Empty(t, cmd)
	}
}

// TestReplicaFollowerForwards: what a follower is given is in the log although its engine
// had no part in it, and a leader that cannot be reached is said to be so at once.
func TestReplicaFollowerForwards(t *testing.T) { synctest.Test(t, testReplicaFollowerForwards) }

func testReplicaFollowerForwards(t *testing.T) {
	failures := lab.NewPeerFaults(1)
	c := newSimulatedReplicas(t, 3)
	c.faults(failures)
	c.openAll()
	leader := c.leader()
	follower := leader%3 + 1
	require.Eventually(t, func() bool { // a majority knows who leads, and perhaps not this one
		known, _ := c.running[follower].Leader()
		return known == leader
	}, enough, 5*time.Millisecond)
	c.propose(follower, "by way of the leader")
	r := c.running[follower].host.(*Replica)
	require.NotEmpty(t, r.forwarder.queues, "it went by the forwarder")
	require.Empty(t, r.forwarder.waiting)

	failures.Isolate(follower)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	err := r.shards[0].Propose(ctx, []byte("lost"))
	require.Error(t, err)
	require.Empty(t, r.forwarder.waiting, "nobody waits any more")
	failures.Heal()
	c.propose(follower, "found again")
	list := slices.Compact(c.converge(2)) // what takes long is proposed again
	require.Equal(t, []string{"by way of the leader", "found again"}, list)
}

// TestReplicaForwardsPastFrozen: a former leader that is frozen, be it that it reads nothing or
// that it does not answer the dial, delays no proposal to the new one, and keeps nothing of
// a caller that turns away from it.
func TestReplicaForwardsPastFrozen(t *testing.T) { synctest.Test(t, testReplicaForwardsPastFrozen) }

func testReplicaForwardsPastFrozen(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.open(1, 2)
	leader := c.leader()
	follower := 3 - leader
	require.Eventually(t, func() bool {
		known, _ := c.running[follower].Leader()
		return known == leader
	}, enough, 5*time.Millisecond)
	r := c.running[follower].host.(*Replica)
	s := r.shards[0]
	taken, thaw := make(chan struct{}), make(chan struct{})
	take := sync.OnceFunc(func() { close(taken) })
	defer close(thaw)
	_, addr := c.transportOf(r, 3, func(uint64, peer.Kind, []byte) error { take(); <-thaw; return nil }, nil)
	writing, dialling := make(chan struct{}), make(chan struct{})
	writes, dial := sync.OnceFunc(func() { close(writing) }), sync.OnceFunc(func() { close(dialling) })
	dials := map[uint64]func(context.Context, string) (net.Conn, error){
		3: func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := c.network.Dial(ctx, addr)
			return &longWrites{conn, func() { writes(); <-thaw }}, err
		},
		4: func(context.Context, string) (net.Conn, error) {
			dial()
			<-thaw
			return nil, net.ErrClosed
		},
	}
	long, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	stuck := make(chan error, len(dials))
	for id, start := range map[uint64]chan struct{}{3: writing, 4: dialling} {
		from, _ := c.transportOf(r, follower, nil, dials[id])
		out := &sendQueue{link: from.Link(id, routeTo(addr))}
		if id == 3 { // from here on it reads nothing: the next write blocks, as on a full socket
			connected(t, out.link)
			<-taken
		}
		r.forwarder.queues[id] = out
		go func() { stuck <- s.forward(long, id, make([]byte, maxEntrySize), nil) }()
		select {
		case <-start:
		case <-long.Done():
			t.Fatalf("nothing is sent to %d, as another is frozen", id)
		}
	}
	synctest.Wait()
	c.propose(follower, "to the new leader")
	over, turn := context.WithCancel(t.Context())
	turn() // as the context of a term is when another leads
	for id, out := range r.forwarder.queues {
		if id == leader {
			continue
		}
		require.ErrorIs(t, s.forward(over, id, []byte("late"), nil), raft.ErrDropped)
		require.Empty(t, out.frames)
		for range maxQueuedFrames {
			require.True(t, out.enqueue(&queuedFrame{failed: make(chan struct{})}, nil))
		}
		require.ErrorIs(t, s.forward(t.Context(), id, []byte("too many"), nil), raft.ErrDropped)
	}
	c.propose(follower, "to the new leader still")
	select {
	case err := <-stuck:
		t.Fatal("it was not frozen any more, so that this shows nothing: ", err)
	default:
	}
}

// connected waits until a link is, which sends something that is ignored: what is sent before is lost, and a busy
// machine may need longer than one try takes.
func connected(t *testing.T, l *peer.Link) {
	t.Helper()
	testenv.Eventually(t, "a connection", func() bool { return l.Send(t.Context(), kindSnapshotNotice+1, nil) })
}

// transportOf opens a Transport under the identity that replica id of r's cluster has, and
// that takes nothing unless it is given receive.
func (c *replicas) transportOf(r *Replica, id uint64, receive func(uint64, peer.Kind, []byte) error,
	dial func(context.Context, string) (net.Conn, error)) (*peer.Transport, string) {
	c.t.Helper()
	self := r.self
	if id != self.Replica {
		self.Replica, self.DiskID, self.Epoch = id, peer.DiskID{byte(id)}, 1
	}
	store, err := peer.CreateStore(filepath.Join(c.t.TempDir(), "peers.json"))
	require.NoError(c.t, err)
	l, err := c.network.Listen(testenv.FreeAddresses(c.t, 1)[0])
	require.NoError(c.t, err)
	if dial == nil {
		dial = c.network.Dial
	}
	if receive == nil {
		receive = func(uint64, peer.Kind, []byte) error { return nil }
	}
	out := peer.New(peer.Config{Self: self, Store: store, Listener: l, Network: peer.Network{Dial: dial}, Receive: receive, OnRejected: func(*peer.Rejection) {},
		Logger: slog.New(slog.DiscardHandler)})
	out.Open()
	c.t.Cleanup(func() { require.NoError(c.t, out.Close()) })
	return out, l.Addr().String()
}

// longWrites tells when a long write has begun.
type longWrites struct {
	net.Conn
	begun func()
}

func (c *longWrites) Write(b []byte) (int, error) {
	if len(b) > 1<<16 {
		c.begun()
	}
	return c.Conn.Write(b)
}

// routeTo has every replica at one address.
type routeTo string

func (r routeTo) Address(uint64) string { return string(r) }
func (routeTo) Failed(uint64, string)   {}
