package replica

import (
	"fmt"
	"reflect"
	"runtime"
)

// lastWord is what the engine panics with once OnFatal was told: nobody may recover it.
type lastWord struct{ error }

// sheltered hands what a peer sent to the engine. A panic over it becomes an error, unless
// the engine meant to stop: its disk fails, or its own state is broken.
func sheltered(call func() error) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case lastWord:
			panic(p)
		default:
			err = asError("a message", p)
		}
	}()
	return call()
}

// guarded runs a call of the engine and turns its panic into an error.
func guarded(doing string, call func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = asError(doing, p)
		}
	}()
	return call()
}

func asError(doing string, p any) error {
	if err, ok := p.(error); ok {
		return fmt.Errorf("quorumlock: %s: %w", doing, err)
	}
	return fmt.Errorf("quorumlock: %s: %v", doing, p)
}

var guardedName = runtime.FuncForPC(reflect.ValueOf(guarded).Pointer()).Name()

// guardedCaller tells whether the panic about to happen ends in guarded: then
// the process goes on, and nobody has a last word to say.
func guardedCaller() bool {
	pcs := make([]uintptr, 64)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for {
		frame, more := frames.Next()
		if frame.Function == guardedName {
			return true
		}
		if !more {
			return false
		}
	}
}
