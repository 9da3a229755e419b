package fencing

import (
	"context"
	"errors"
	"sync"
)

// MemGuard is an in-memory [Guard], for a store that lives and dies with this process. The zero value is ready to use.
// It is safe for concurrent use, and must not be copied after first use.
//
// It keeps one token per resource and never evicts any. A store that outlives the process needs a durable guard, such
// as fencing/sqlfence.
type MemGuard struct {
	mu       sync.Mutex
	admitted map[string]Token         // highest admitted token, by resource
	writing  map[string]chan struct{} // by resource; closed when the Do in progress returns
}

var _ Guard = (*MemGuard)(nil)

// Admit implements [Guard]. It checks whether t may write at this moment. A newer token may be admitted before the
// caller's write is done. Use Do where that matters.
//
// While a Do is in progress for the resource, Admit waits for it to return, or rejects t immediately if t is older. If
// ctx ends first, t is not recorded.
func (g *MemGuard) Admit(ctx context.Context, resource string, t Token) error {
	if err := g.admitAndLock(ctx, resource, t); err != nil {
		return err
	}
	g.mu.Unlock()
	return nil
}

// Do admits t and runs write atomically: until write returns, no other call is admitted for the resource, even with an
// equal token. It returns the error of Admit, in which case write was not run, or the error of write. If write is nil,
// Do returns an error and admits nothing.
//
// The token stays admitted if write fails or panics, since write may have had effects. ctx bounds the wait for earlier
// writes, not write itself. write must not call Admit or Do for its own resource: that call would block until ctx ends.
func (g *MemGuard) Do(ctx context.Context, resource string, t Token, write func() error) error {
	if write == nil {
		return errors.New("fencing: nil function")
	}
	if err := g.admitAndLock(ctx, resource, t); err != nil {
		return err
	}
	done := make(chan struct{})
	if g.writing == nil {
		g.writing = make(map[string]chan struct{})
	}
	g.writing[resource] = done
	g.mu.Unlock()

	defer func() {
		g.mu.Lock()
		delete(g.writing, resource)
		g.mu.Unlock()
		close(done)
	}()
	return write()
}

// admitAndLock waits until no write to the resource is in progress, and records t. On success it returns with g.mu
// held, and on error with g.mu released.
func (g *MemGuard) admitAndLock(ctx context.Context, resource string, t Token) error {
	if err := Check(ctx, resource, t); err != nil { // validates only the arguments
		return err
	}
	for {
		g.mu.Lock()
		if highest := g.admitted[resource]; t < highest {
			g.mu.Unlock()
			return &StaleError{Resource: resource, Presented: t, Admitted: highest}
		}
		done := g.writing[resource]
		if done == nil {
			if g.admitted == nil {
				g.admitted = make(map[string]Token)
			}
			g.admitted[resource] = t
			return nil
		}
		g.mu.Unlock()

		select {
		case <-done:
		case <-ctx.Done():
			return errContextEnded(ctx, resource, t)
		}
	}
}
