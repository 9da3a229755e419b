package fast_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A laggingHost delays every proposal, as the log of an overloaded cluster does.
type laggingHost struct {
	raft.Host
	lag *atomic.Int64
}

func (e laggingEngine) RoundTrip() time.Duration { return time.Duration(e.host.lag.Load()) }
func (h laggingHost) Group(i int) raft.Engine    { return laggingEngine{h.Host.Group(i), h} }

type laggingEngine struct {
	raft.Engine
	host laggingHost
}

func (e laggingEngine) Propose(ctx context.Context, entry []byte) error {
	lag := e.RoundTrip()
	if lag == 0 {
		return e.Engine.Propose(ctx, entry)
	}
	entry = bytes.Clone(entry)
	time.AfterFunc(lag, func() {
		ctx, cancel := context.WithTimeout(context.Background(), lag)
		defer cancel()
		_ = e.Engine.Propose(ctx, entry)
	})
	<-ctx.Done()
	return ctx.Err()
}

func TestBusyOwnerOutlastsASlowLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const busyClients, slow = 16, 1900 * time.Millisecond
		var lag atomic.Int64
		nodes := simtest.NewLog(1, 3).OpenAllWrapped(t, func(h raft.Host) raft.Host { return laggingHost{h, &lag} })
		simtest.AwaitReady(t, nodes)
		l := simtest.NewLinks(nodes)
		var holds []*quorumlock.Hold
		for i := range busyClients {
			c := simtest.WatchClient(t, l, nil, 1)
			defer c.Close()
			holds = append(holds, simtest.Acquired(t, c.Node, simtest.NameInSlot(0, i)))
			simtest.Elapse(quorumlock.DefaultElectionTimeout / busyClients)
		}
		lag.Store(int64(slow))
		simtest.Elapse(3 * slow)
		lag.Store(0)
		simtest.Elapse(slow)
		for _, h := range holds {
			require.NoError(t, h.Err())
		}
	})
}
