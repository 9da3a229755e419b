package server_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A wait counts for as long as it lasts, whatever its client does meanwhile.
func TestWaitsOfAClientStayCounted(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		l.Caller = link.Caller{Quotas: []quorumlock.Quota{{Prefix: "few/", Holds: 1}}}
		ctx, c := simtest.Soon(t), client()
		h, err := l.Nodes[1].Acquire(ctx, "few/1")
		require.NoError(t, err)
		waited := make(chan *quorumlock.Hold, 1)
		go func() {
			h, _ := c.Acquire(ctx, "few/1")
			waited <- h
		}()
		simtest.Elapse(time.Second)
		other, err := c.Acquire(ctx, "other")
		require.NoError(t, err)
		_, err = c.Acquire(ctx, "few/2")
		require.ErrorIs(t, err, quorumlock.ErrQuota)
		require.NoError(t, errors.Join(h.Release(ctx), other.Release(ctx)))
		require.NoError(t, (<-waited).Release(ctx))
		synctest.Wait()
		nothingCounted(l, t)
	})
}

// A client may have a thousand watches. A replica does not keep a whole frame for each.
func TestWatchKeepsLittleOfItsQuery(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		l.Cut(1)
		long := strings.Repeat("x", 1<<16)
		for _, q := range []protocol.Query{{Prefix: long}, {Name: long, After: long}, {Service: &protocol.ServiceQuery{Value: long}}} {
			q.Kind = protocol.QueryWatch
			require.NoError(t, simtest.Forge(l, t).Send(protocol.JSONFrame(protocol.FrameQuery, q)))
		}
		simtest.Elapse(time.Second)
		synctest.Wait()
		kept := server.ProbeOpenQueries(probe.Parts(l.Nodes[1]).Server)
		require.Len(t, kept, 2)
		for _, q := range kept {
			require.Less(t, len(protocol.JSONFrame(protocol.FrameQuery, q)), 4*quorumlock.MaxNameLen)
		}
		require.Equal(t, 2, l.Nodes[1].Stats().Links)
	})
}

// A grant that a replica did not expect counts with all its names.
func TestUnexpectedGrantCountsAllNames(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		l.Caller = link.Caller{Quotas: []quorumlock.Quota{{Prefix: "few/", Holds: 1}}}
		take := wire.Command{Op: wire.AcquireWithOptions, Session: 1, RequestSeq: 1, Mode: uint8(quorumlock.ModeExclusive), Extras: &wire.Extras{Names: []string{"a", "few/1", "z"}}}
		f := simtest.Forge(l, t)
		f.Entry.Batch, f.Entry.Commands = 1, []wire.Command{simtest.ForgedOpen, take}
		other := probe.Engine(l.Nodes[2], 0) // over a former link, whose replica has let it pass
		require.NoError(t, other.Propose(simtest.Soon(t), wire.AppendEntry(nil, &f.Entry)))
		synctest.Wait()
		f.Say(0, simtest.ForgedAcquire(2, "few/2"))
		_, err := l.Nodes[1].TryAcquire(simtest.Soon(t), "few/2")
		require.NoError(t, err)
		f.Say(0, wire.Command{Op: wire.Close, Session: 1})
		nothingCounted(l, t)
	})
}
