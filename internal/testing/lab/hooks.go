package lab

import (
	"context"
	"time"
)

// InstallClock has the node that options describe, a replica or a client, run its timers on clock, which is a
// clock.Clock of github.com/benbjohnson/clock, and judge its leases by trust. As Install.
var InstallClock func(options, clock any, trust func() time.Duration)

// SlotOf returns the slot that a name of the fast tier belongs to.
var SlotOf func(name string) int

// GroupOf returns the group that a strict name belongs to.
var GroupOf func(name string, groups int) int

// MoveSlots has node, a *quorumlock.Node, try to hand all its slots of the fast tier to another replica.
var MoveSlots func(ctx context.Context, node any, to uint64)

// InstallSchedulingDelay has the node that options describe believe delay instead of measuring how long its goroutines wait
// for a processor. As Install.
var InstallSchedulingDelay func(options any, delay func() time.Duration)
