package election

import (
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"runtime/debug"

	"github.com/quorumlock/quorumlock/internal/elections"
)

// errGoexit is the result of a function that has called runtime.Goexit, as testing.T.Fatal does.
var errGoexit = errors.New("the function has ended its goroutine")

// A panicError is the result of a function that has panicked. Its text omits the stack, which is only for the log.
type panicError struct {
	value any
	stack string
}

func (e *panicError) Error() string { return fmt.Sprintf("panic: %v", e.value) }

// recovering calls fn, and turns a panic into an error. Its result is safe to print and to pass to errors.Is.
func recovering(fn func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value: value, stack: string(debug.Stack())}
		}
	}()
	return harmless(fn())
}

// A brokenError stands in for an error whose methods may panic. The usual one is a nil pointer in an error variable.
type brokenError struct {
	err  error
	text string
}

func (e *brokenError) Error() string { return e.text }

// Is matches as much of the original as errors.Is can reach. There is no Unwrap, which would expose the broken part.
func (e *brokenError) Is(target error) (matches bool) {
	panics(func() { matches = errors.Is(e.err, target) })
	return matches
}

// harmless returns the error of a program's function, or a brokenError if inspecting that error could panic.
func harmless(err error) error {
	if err == nil {
		return nil
	}
	var nilPointer error
	var text string
	hasText := !panics(func() { text = err.Error() })
	canUnwrap := !panics(func() {
		if nilPointer = findNilPointer(err); nilPointer == nil {
			_ = errors.Is(err, errGoexit) // matches nothing, and so calls every Is method
		}
	})
	problem := fmt.Sprintf("a method of the error %T has panicked", err)
	switch {
	case nilPointer != nil:
		problem = fmt.Sprintf("a nil %T was returned as an error", nilPointer)
	case hasText && canUnwrap:
		return err
	}
	if hasText {
		problem = text + ": " + problem
	}
	return &brokenError{err: err, text: problem}
}

// findNilPointer returns the first nil pointer among err and the errors that it wraps, or nil.
func findNilPointer(err error) error {
	if v := reflect.ValueOf(err); v.Kind() == reflect.Pointer && v.IsNil() {
		return err
	}
	switch err := err.(type) {
	case interface{ Unwrap() error }:
		return findNilPointer(err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range err.Unwrap() {
			if found := findNilPointer(inner); found != nil {
				return found
			}
		}
	}
	return nil
}

// panics calls fn, and reports whether it has panicked.
func panics(fn func()) (hasPanicked bool) {
	defer func() { hasPanicked = recover() != nil }()
	fn()
	return false
}

// withStack adds the stack to a logger if err, a result of recovering, is a panic.
func withStack(log *slog.Logger, err error) *slog.Logger {
	if p, ok := err.(*panicError); ok {
		return log.With("stack", p.stack)
	}
	return log
}

// shortText returns the text of a job's error for the dashboard, without the stack of a panic.
func shortText(err error) string {
	if p, ok := errors.AsType[*panicError](err); ok {
		err = p
	}
	return elections.ShortErrorText(err)
}

// withStackInText adds the stack to the text of err, a result of recovering, if it is a panic.
func withStackInText(err error) error {
	if p, ok := err.(*panicError); ok {
		return fmt.Errorf("%w\n%s", p, p.stack)
	}
	return err
}
