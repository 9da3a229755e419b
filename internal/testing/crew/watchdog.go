package crew

import (
	"context"
	"fmt"
	"time"
)

// StallLimit is how long a demonstration may go without progress. It is well above the longest planned wait, which is
// 30 s for a step in the replacement of a replica.
const StallLimit = 55 * time.Second

// A Watchdog gives up on a demonstration that is stuck. A limit on the total time would also fail a demonstration that
// is only slow, for example because of its disk.
type Watchdog struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// Watch returns a context that ends when StallLimit passes without a call of Progress. The caller must call Stop.
func Watch(parent context.Context) (context.Context, *Watchdog) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(StallLimit, func() {
		cancel(fmt.Errorf("gave up after %s without progress", StallLimit))
	})
	return ctx, &Watchdog{timer: timer, cancel: cancel}
}

// Progress starts StallLimit again. Call it only for steps that cannot repeat forever, so that every run ends.
func (w *Watchdog) Progress() { w.timer.Reset(StallLimit) }

// Stop ends the context and releases the timer.
func (w *Watchdog) Stop() {
	w.timer.Stop()
	w.cancel(nil)
}
