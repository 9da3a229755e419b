package quorumlock

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
)

const (
	// FastPrefix begins the names of the fast tier.
	FastPrefix = "fast/"

	// fastLevel is the lowest feature level that knows the tier.
	fastLevel = 8
	// fastSlots is how many slots there are. It can never change while a cluster runs.
	fastSlots = 8
	// slotPrefix begins the names of the strict locks of slots.
	slotPrefix = "fast tier/"
	// fastIdle is for how many election timeouts a process keeps its link to a slot that it does not use, and
	// the owner a slot that nobody uses.
	fastIdle = 30
)

func isFast(name string) bool { return strings.HasPrefix(name, FastPrefix) }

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

func slotName(slot int) string { return fmt.Sprint(slotPrefix, slot) }
