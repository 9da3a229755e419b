package node_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

type stalledContacts struct {
	*stalledHost
	checks *atomic.Int32 // during the stall; all but one in 500 ms are checks of the quorum
}

func (h stalledContacts) Lag() raft.Lag {
	if h.since.Load() != nil {
		h.checks.Add(1)
	}
	return h.stalledHost.Lag()
}

// It runs in real time, since a wait for a mutex stops the clock of a bubble.
func TestWithQuorumWhileTheRecordOfPeersHangs(t *testing.T) {
	o, _, _ := alone(t)
	o.ElectionTimeout = limits.MinElectionTimeout // the interval of the checks
	probe.SkipGrace(o)
	host := &stalledHost{resumed: make(chan struct{})}
	var checks atomic.Int32
	probe.Overrides(o).OpenEngine = func(c replica.Config, m []raft.StateMachine, ev raft.Events) (_ raft.Host, id raft.Identity, err error) {
		host.Host, id, err = replica.Open(c, m, ev)
		return stalledContacts{host, &checks}, id, err
	}
	n, err := quorumlock.Open(*o)
	require.NoError(t, err)
	defer n.Close()
	require.NoError(t, n.Ready(t.Context()))

	begun := time.Now()
	host.since.Store(&begun)
	defer close(host.resumed)
	testenv.Eventually(t, "three quorum checks", func() bool { return checks.Load() >= 4 })

	done := make(chan struct{})
	go func() {
		defer close(done)
		_, stop := link.WithQuorum(t.Context(), n)
		stop()
	}()
	testenv.Eventually(t, "a call of the lock service", func() bool { return proc.IsClosed(done) })
}
