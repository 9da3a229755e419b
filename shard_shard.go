package quorumlock

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

const (
	// fastPrefix begins the names of the fast tier.
	fastPrefix = "fast/"

	// fastSlots is how many slots there are. It can never change while a cluster runs.
	fastSlots = 8
	// slotPrefix begins the names of the strict locks of slots.
	slotPrefix = "fast tier/"
)

// isFast reports whether a name belongs to the fast tier.
func isFast(name string) bool { return strings.HasPrefix(name, fastPrefix) }

// groupOf returns to which of so many groups a name belongs, which may never be another
// one. The hash is mixed once more, since its lower bits tell the page of the group's
// table, and the upper ones the place in that page's index: within a group they are to
// be any.
func groupOf(name string, groups int) int {
	mixed := lockfsm.Hash(name) * 0x9e3779b1 // 2^32 divided by the golden ratio
	return int(uint64(mixed) * uint64(groups) >> 32)
}

// slotOf returns to which slot a name belongs.
func slotOf(name string) int { return groupOf(name, fastSlots) }

// slotName returns the name of the strict lock that the owner of a slot holds.
func slotName(slot int) string { return fmt.Sprint(slotPrefix, slot) }
