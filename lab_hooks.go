package quorumlock

import (
	"context"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/lab"
)

// The simulation is a module of its own, and reaches these through package lab.
func init() {
	lab.InstallClock = func(options, c any, trust func() time.Duration) {
		o := options.(*Options)
		o.clock, o.trust = c.(clock.Clock), trust
	}
	lab.SlotOf, lab.GroupOf = slotOf, groupOf
	lab.MoveSlots = func(ctx context.Context, node any, to uint64) {
		t := node.(*Node).fast
		t.mu.Lock()
		owned := t.owned
		t.mu.Unlock()
		for _, o := range owned {
			if o != nil && isClosed(o.settled) && o.err == nil {
				_ = o.handOver(ctx, to)
			}
		}
	}
}
