// Package shard maps a lock name to its Raft group, or to its slot of the fast tier. The mapping never changes.
//
// Locks of the strict tier are granted through a Raft log. Locks of the fast tier are granted from memory, by the
// replica that owns their slot (a partition of the names).
package shard

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

const (
	// FirstGroup is the index of the Raft group whose leader and members are reported as the cluster's.
	FirstGroup = 0

	// FastPrefix is the prefix of all lock names in the fast tier.
	FastPrefix = "fast/"

	// Slots is the number of slots of the fast tier. It must not change while a cluster runs.
	Slots = 8
	// OwnershipLockPrefix starts the names of the strict locks that record who owns each slot. See SlotName.
	OwnershipLockPrefix = "fast tier/"
)

// IsFast reports whether a name belongs to the fast tier.
func IsFast(name string) bool { return strings.HasPrefix(name, FastPrefix) }

// GroupOf returns the index of the Raft group that a name belongs to, out of the given number of groups. The result
// must never change.
//
// Each group's hash table of locks also uses lockfsm.Hash, both its low and its high bits. GroupOf scrambles the hash
// first, so that those bits stay evenly distributed among the names of one group.
func GroupOf(name string, groups int) int {
	mixed := lockfsm.Hash(name) * 0x9e3779b1 // 2^32 divided by the golden ratio
	return int(uint64(mixed) * uint64(groups) >> 32)
}

// SlotOf returns the slot that a fast-tier name belongs to.
func SlotOf(name string) int { return GroupOf(name, Slots) }

// SlotName returns the name of the strict lock that the owner of a slot holds.
func SlotName(slot int) string { return fmt.Sprint(OwnershipLockPrefix, slot) }
