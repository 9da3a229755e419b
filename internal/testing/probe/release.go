package probe

import (
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// Imitate makes a node write the log as an earlier release did. It boots at the feature level floor, supports maxLevel,
// and lets the level rise only once all members support more. A maxLevel of 0 undoes that.
//
// A test must not make the node's callers use a feature that the cluster's level lacks: the request would raise the level.
func Imitate(o *quorumlock.Options, floor, maxLevel byte) {
	ov := Overrides(o)
	ov.FloorLevel, ov.MaxLevel, ov.GateEntry = floor, maxLevel, keepToLevel
	if maxLevel == 0 {
		ov.FloorLevel, ov.GateEntry = 0, nil
	}
}

// keepToLevel holds back what a replica proposes by itself and repeats later, if a group at this level does not allow it.
func keepToLevel(level byte, entry []byte) []byte {
	if wire.VersionOf(entry) <= level {
		return entry
	}
	if wire.IsBundle(entry) {
		return wire.Unbundle(nil, entry)[0] // each of the others is repeated once it is the oldest
	}
	var e wire.Entry
	if err := wire.DecodeEntry(entry, &e); err != nil {
		panic(err)
	}
	// The leader raises the level with an empty entry, and the owner of a slot also along with expiries.
	raisesLevel := len(e.Commands) == 0 || slices.ContainsFunc(e.Commands, func(c wire.Command) bool {
		return c.Op == wire.Boot || c.Op == wire.Restore || c.Op == wire.Expire || c.Op == wire.FireTimer
	})
	if raisesLevel || e.Batch > 0 {
		return entry
	}
	return nil
}
