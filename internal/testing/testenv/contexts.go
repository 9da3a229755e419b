package testenv

import (
	"context"
	"sync"
	"testing"
	"time"
)

// A waitLimit is a context for a call that is meant to time out. Its time starts when the call first waits, so that a busy
// machine cannot make it expire before the call has begun.
type waitLimit struct {
	context.Context
	start func()
	done  chan struct{}
}

// Shortly returns a waitLimit of d.
func Shortly(t testing.TB, d time.Duration) context.Context {
	done := make(chan struct{})
	start := sync.OnceFunc(func() { time.AfterFunc(d, func() { close(done) }) })
	return &waitLimit{context.WithoutCancel(t.Context()), start, done}
}

func (w *waitLimit) Done() <-chan struct{} {
	w.start()
	return w.done
}

func (w *waitLimit) Err() error {
	if IsClosed(w.done) {
		return context.DeadlineExceeded
	}
	return nil
}

// Within returns a context that ends after d, or with the test.
func Within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
