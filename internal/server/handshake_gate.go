package server

import (
	"context"
	"runtime"
)

// handshakesPerPass is how many handshakes a handshakeGate admits for each pass of the run queue. Together they take about
// as long as one time slice of the operating system.
const handshakesPerPass = 4

// A handshakeGate keeps a flood of handshakes out of the run queue. Go has no priorities, so Raft's goroutines and the renewals
// would wait behind all of them, several times in each round of the log. A process with time to spare passes its run queue in
// microseconds, so it does not notice the gate.
type handshakeGate chan struct{}

func newHandshakeGate() handshakeGate { return make(handshakeGate, handshakesPerPass) }

// pass waits for the handshake's turn, in arrival order. It fails if ctx ends first.
func (g handshakeGate) pass(ctx context.Context) error {
	select {
	case g <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	go func() {
		runtime.Gosched()
		<-g
	}()
	return nil
}
