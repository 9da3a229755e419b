package lockfsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

func TestLargeIDInheritsASlotWithForgottenClients(t *testing.T) {
	f := New(wire.Version)
	f.InitSlot(0, 1000)
	f.clientAllocator.HighestRemoved = f.clientAllocator.Last
	heir := sessions.ID{Replica: 5_000_000_000, Epoch: 900}
	boot := wire.Entry{Replica: heir.Replica, Epoch: heir.Epoch, Commands: []wire.Command{{Op: wire.Boot}}}
	require.Equal(t, []Effect{{Kind: Booted, Session: heir}}, f.Apply(wire.AppendEntry(nil, &boot)))
}
