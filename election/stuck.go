package election

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// watchForStuck reports a lead function that is still running a grace period after its term has ended. The caller closes
// returned when the function returns, and then calls wait. A running term needs no goroutine for this, which matters to a
// spread with many keys.
func (c *config) watchForStuck(t *Term, log *slog.Logger, returned <-chan struct{}, alsoReport func()) (wait func()) {
	finished := make(chan struct{})
	stop := context.AfterFunc(t.ctx, func() {
		defer close(finished)
		c.reportIfStuck(t, log, returned, alsoReport)
	})
	return func() {
		if hasStarted := !stop(); hasStarted {
			<-finished
		}
	}
}

func (c *config) reportIfStuck(t *Term, log *slog.Logger, returned <-chan struct{}, alsoReport func()) {
	select {
	case <-returned: // with a grace period of 0, the next select could choose either case
		return
	default:
	}
	select {
	case <-returned:
		return
	case <-time.After(c.grace):
	}
	log.Error("function ignores that its term has ended", "token", t.Token(), "cause", t.Err(), "for", c.grace)
	alsoReport()
	for _, watchdog := range c.stuckTerms {
		watchdog.Store(t, t.Name())
	}
	// A panic in a callback is not recovered: the callback may mean to end the process, and the stuck function with it.
	var callbacks sync.WaitGroup
	for _, callback := range c.onStuck {
		callbacks.Go(func() { callback(t) })
	}
	<-returned
	for _, watchdog := range c.stuckTerms {
		watchdog.Delete(t)
	}
	callbacks.Wait()
}
