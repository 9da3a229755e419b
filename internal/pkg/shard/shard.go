// Package shard maps a lock name to its Raft group, or to its slot of the fast tier. The mapping never
// changes.
package shard

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

const (
	// FastPrefix begins the names of the fast tier.
	FastPrefix = "fast/"

	// Slots is how many slots there are. It can never change while a cluster runs.
	Slots = 8
	// SlotPrefix begins the names of the strict locks of slots.
	SlotPrefix = "fast tier/"
)

// IsFast reports whether a name belongs to the fast tier.
func IsFast(name string) bool { return strings.HasPrefix(name, FastPrefix) }

// GroupOf returns to which of so many groups a name belongs, which may never be another
// one. The hash is mixed once more, since its lower bits tell the page of the group's
// table, and the upper ones the place in that page's index: within a group they are to
// be any.
func GroupOf(name string, groups int) int {
	mixed := lockfsm.Hash(name) * 0x9e3779b1 // 2^32 divided by the golden ratio
	return int(uint64(mixed) * uint64(groups) >> 32)
}

// SlotOf returns to which slot a name belongs.
func SlotOf(name string) int { return GroupOf(name, Slots) }

// SlotName returns the name of the strict lock that the owner of a slot holds.
func SlotName(slot int) string { return fmt.Sprint(SlotPrefix, slot) }
