package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
)

// The real LastContacts reads the disputes in the record of the peers, as Unreachable does.
type stalledContacts struct{ *stalledHost }

func (h stalledContacts) LastContacts(ids []uint64) map[uint64]raft.Contact {
	h.wait()
	return h.Host.LastContacts(ids)
}

// It runs in real time, since a wait for a mutex stops the clock of a bubble.
func TestWithQuorumWhileTheRecordOfPeersHangs(t *testing.T) {
	o, _, _ := alone(t)
	host := &stalledHost{resumed: make(chan struct{})}
	*node.SeamsOf(o).Open = func(c replica.Config, m []raft.StateMachine, ev raft.Events) (_ raft.Host, id raft.Identity, err error) {
		host.Host, id, err = replica.Open(c, m, ev)
		return stalledContacts{host}, id, err
	}
	n, err := quorumlock.Open(*o)
	require.NoError(t, err)
	defer n.Close()
	require.NoError(t, n.Ready(t.Context()))
	time.Sleep(2 * quorumlock.DefaultElectionTimeout)

	begun := time.Now()
	host.since.Store(&begun)
	defer close(host.resumed)
	time.Sleep(2 * quorumlock.DefaultElectionTimeout)

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, stop := link.WithQuorum(ctx, n)
		stop()
	}()
	select {
	case <-done:
	case <-time.After(3 * time.Second):
		t.Fatal("a call of the lock service waits for the disk, beyond its deadline")
	}
}
