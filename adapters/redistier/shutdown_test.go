package redistier

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// work calls Do in the background, with a function that returns once finish is closed. It returns the function's context.
func work(t *testing.T, l *Locker, name string, finish <-chan struct{}) context.Context {
	began := make(chan context.Context)
	go func() {
		_ = l.Do(context.WithoutCancel(t.Context()), name, func(ctx context.Context, _ fencing.Token) error {
			began <- ctx
			<-finish
			return nil
		})
	}()
	return <-began
}

func TestShutdownKeepsALockUntilItsFunctionHasReturned(t *testing.T) {
	redis := start(t)
	one, two := redis.locker(t, Options{TTL: time.Hour}), redis.locker(t, Options{TTL: time.Hour})
	_, err := one.Acquire(soon(t), "idle")
	require.NoError(t, err)
	finish, stopped := make(chan struct{}), make(chan error, 1)
	held := work(t, one, "busy", finish)

	go func() { stopped <- one.Shutdown(context.Background()) }()
	<-held.Done()
	require.ErrorIs(t, context.Cause(held), quorumlock.ErrClosed)
	_, err = two.Acquire(soon(t), "idle")
	require.NoError(t, err)
	_, err = two.TryAcquire(soon(t), "busy")
	require.ErrorIs(t, err, quorumlock.ErrHeld)

	close(finish)
	require.NoError(t, <-stopped)
	_, err = two.TryAcquire(soon(t), "busy")
	require.NoError(t, err)
}

func TestShutdownLeavesTheLockOfAHangingFunctionToExpire(t *testing.T) {
	redis := start(t)
	one, two := redis.locker(t, Options{TTL: time.Hour}), redis.locker(t, Options{TTL: time.Hour})
	work(t, one, "busy", t.Context().Done())

	brief, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	require.ErrorContains(t, one.Shutdown(brief), `"busy" is left to expire`)
	_, err := two.TryAcquire(soon(t), "busy")
	require.ErrorIs(t, err, quorumlock.ErrHeld)
}

func TestFunctionDoesNotWaitForItself(t *testing.T) {
	redis := start(t)
	one, two := redis.locker(t, Options{TTL: time.Hour}), redis.locker(t, Options{TTL: time.Hour})
	held := work(t, one, "own", t.Context().Done())

	_, err := one.Acquire(held, "own")
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
	require.NoError(t, one.Shutdown(held))
	_, err = two.TryAcquire(soon(t), "own")
	require.NoError(t, err)
}
