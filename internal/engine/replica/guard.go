package replica

import (
	"fmt"
	"reflect"
	"runtime"
)

// fatalPanic is what the engine panics with once OnFatal was told: nobody may recover it.
type fatalPanic struct{ error }

// recoverMessagePanic hands what a peer sent to the engine. A panic over it becomes an error, unless
// the engine meant to stop: its disk fails, or its own state is broken.
func recoverMessagePanic(call func() error) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case fatalPanic:
			panic(p)
		default:
			err = panicError("a message", p)
		}
	}()
	return call()
}

// catchPanic runs a call of the engine and turns its panic into an error.
func catchPanic(op string, call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = panicError(op, p)
		}
	}()
	return call()
}

func panicError(op string, p any) error {
	if err, ok := p.(error); ok {
		return fmt.Errorf("quorumlock: %s: %w", op, err)
	}
	return fmt.Errorf("quorumlock: %s: %v", op, p)
}

var catchPanicName = runtime.FuncForPC(reflect.ValueOf(catchPanic).Pointer()).Name()

// insideCatchPanic tells whether the panic about to happen ends in guarded: then
// the process goes on, and nobody has a last word to say.
func insideCatchPanic() bool {
	pcs := make([]uintptr, 64)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		frame, more := frames.Next()
		if frame.Function == catchPanicName {
			return true
		}
		if !more {
			return false
		}
	}
}
