package lockfsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

func TestRecentWinsAreBounded(t *testing.T) {
	const last = 2*maxRecentWins + 1
	f, client := New(wire.Version), sessions.ID{Replica: 1<<32 + 1, Epoch: 1}
	for n := uint64(1); n <= last; n++ {
		f.entry.Batch = n
		require.Zero(t, f.claimTick(client, 0, &wire.Command{Name: "job", Extras: &wire.Extras{Tick: int64(n), CallID: n}}))
	}
	p := &sessions.Process{Replica: client.Replica, Epoch: client.Epoch, Batch: last}
	require.Len(t, f.View().RecentWins(p, last), maxRecentWins)
	require.ElementsMatch(t, []Effect{
		{Kind: CallCompleted, Session: client, RequestSeq: last - 1},
		{Kind: CallCompleted, Session: client, RequestSeq: last},
	}, f.View().RecentWins(p, 2))
}
