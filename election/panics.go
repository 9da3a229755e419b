package election

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
)

// errGoexit is the result of a function that has called runtime.Goexit, as testing.T.Fatal does.
var errGoexit = errors.New("the function has ended its goroutine")

// A panicError is the result of a function that has panicked. Its text omits the stack, which is only for the log.
type panicError struct {
	value any
	stack string
}

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v", e.value) }

// recovering calls fn, and turns a panic into an error.
func recovering(fn func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value: value, stack: string(debug.Stack())}
		}
	}()
	return fn()
}

// withStack adds the stack to a logger if err, a result of recovering, is a panic.
func withStack(log *slog.Logger, err error) *slog.Logger {
	if p, ok := err.(*panicError); ok {
		return log.With("stack", p.stack)
	}
	return log
}

// withStackInText adds the stack to the text of err, a result of recovering, if it is a panic.
func withStackInText(err error) error {
	if p, ok := err.(*panicError); ok {
		return fmt.Errorf("%w\n%s", p, p.stack)
	}
	return err
}
