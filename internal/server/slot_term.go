package server

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/memlog"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A SlotTerm is the ownership of a slot of the fast tier, as the slot's server needs it.
type SlotTerm struct {
	Slot int
	Left func() time.Duration // for how long this replica certainly owns the slot
	Log  *memlog.Log
}

// parts is into how many what a guest may use up is divided: of one in each slot of the tier, or one.
func (t *SlotTerm) parts() int {
	if t == nil {
		return 1
	}
	return shard.Slots
}

// takes reports whether a slot is to hear a command of a client. What belongs elsewhere would only take up room, and be shown in lists.
func (t *SlotTerm) takes(c *wire.Command) bool {
	name := c.Name
	switch c.Op {
	case wire.Claim, wire.Forget: // jobs are strict
		return false
	case wire.Take, wire.Linger:
		if name = c.More.Names[0]; len(c.More.Names) > 1 {
			return false
		}
	case wire.Acquire:
	default:
		return true
	}
	return shard.IsFast(name) && shard.SlotOf(name) == t.Slot
}
