package simtest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/sessions"
)

// SlotSession returns the session that owns a slot as far as a replica has applied the log. It is zero if none does.
func SlotSession(n *quorumlock.Node, slot int) (owner sessions.ID) {
	probe.View(n, shard.GroupOf(shard.SlotName(slot), probe.Options(n).Groups), func(state lockfsm.View) {
		if l := state.Queue(shard.SlotName(slot)); l != nil {
			for c := range l.Holders() {
				owner = c.Session
			}
		}
	})
	return owner
}

// SlotOwner is the replica of SlotSession.
func SlotOwner(n *quorumlock.Node, slot int) uint64 { return SlotSession(n, slot).Replica }

// SlotOrder returns in which order the replicas that have not shut down are asked to own a slot.
func SlotOrder(n *quorumlock.Node) []uint64 {
	return fast.ProbeRankedReplicas(probe.Parts(n).SlotOwner)
}

// TakeSlot makes a replica the owner of a vacant slot. The slots that are used later follow it there.
func TakeSlot(t *testing.T, n *quorumlock.Node, slot int) {
	require.NoError(t, fast.ProbeAcquireSlot(probe.Parts(n).SlotOwner, slot))
}

// NameInSlot returns the i-th name of a slot.
func NameInSlot(slot, i int) string {
	for k := 0; ; k++ {
		if name := fmt.Sprint("fast/", i, "/", k); shard.SlotOf(name) == slot {
			return name
		}
	}
}
