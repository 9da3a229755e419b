package replica

import (
	"fmt"
	"reflect"
	"runtime"
)

// fatalPanic is the panic value for a dragonboat error that must stop the process, so it must not be recovered. It is
// raised after OnFatal, the application's hook for fatal errors, has been called. Under catchPanic, which recovers
// everything, the same error is raised as an ordinary panic and OnFatal is not called (see insideCatchPanic).
type fatalPanic struct{ error }

// catchPanic runs call, a call into dragonboat, and converts any panic to an error. op names the operation.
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

// insideCatchPanic reports whether catchPanic is on the call stack. If so, a panic will not stop the process, and
// OnFatal must not be called.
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
