package session

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// However long the names are that a client says, its batches are not too long for a replica, which would end each link again.
func TestBatchIsNotTooLongForAReplica(t *testing.T) {
	long := strings.Repeat("n", wire.MaxName)
	for _, c := range []wire.Command{
		{Op: wire.ClaimTick, Name: long, Extras: &wire.Extras{Tick: 1 << 62, CallID: 1 << 62}},
		{Op: wire.Open, Session: 1 << 62, TTL: 1 << 62, Owner: long[:wire.MaxOwner]},
		{Op: wire.RequestYield, Name: long, Extras: &wire.Extras{CallID: 1 << 62, By: long[:wire.MaxOwner], Reason: long[:wire.MaxReason]}},
	} {
		p := new(proposer)
		p.init(func() {}, func(*wire.Command) bool { return false })
		for range limits.MaxBatchCommands {
			p.enqueueCall(c)
		}
		b := p.next()
		entry := wire.AppendEntry(nil, &wire.Entry{Replica: sessions.LastClient, Epoch: 1, Renewal: 1 << 62, Batch: 1 << 62, Commands: b.commands})
		require.LessOrEqual(t, len(entry), limits.MaxClientEntry, c.Op)
	}
}
