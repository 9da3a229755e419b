package simtest

import (
	"fmt"
	"maps"
	"slices"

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
func SlotOrder(n *quorumlock.Node, slot int) []uint64 {
	departed := probe.Host(n).LeftGracefully()
	ids := slices.SortedFunc(maps.Keys(probe.Engine(n, 0).Members()), func(a, b uint64) int { return fast.CompareOwners(slot, a, b) })
	return slices.DeleteFunc(ids, func(id uint64) bool { return departed[id] })
}

// NameInSlot returns the i-th name of a slot.
func NameInSlot(slot, i int) string {
	for k := 0; ; k++ {
		if name := fmt.Sprint("fast/", i, "/", k); shard.SlotOf(name) == slot {
			return name
		}
	}
}
