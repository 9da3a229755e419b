package scenarios

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A lockedCall calls work under a lock, with the context of that lock.
type lockedCall = func(ctx context.Context, node *quorumlock.Node, work func(context.Context) error) error

func runWith(opts ...election.Option) lockedCall {
	return func(ctx context.Context, node *quorumlock.Node, work func(context.Context) error) error {
		return election.Run(ctx, node, "exporter", func(ctx context.Context, _ *election.Term) error { return work(ctx) }, opts...)
	}
}

var lockedCalls = map[string]lockedCall{
	"Run":                    runWith(),
	"Run with a short Grace": runWith(election.Grace(time.Second)),
	"Spread": func(ctx context.Context, node *quorumlock.Node, work func(context.Context) error) error {
		list := func(context.Context) ([]string, error) { return []string{"exporter"}, nil }
		return election.Spread(ctx, node, "tenant/", list, func(ctx context.Context, _ string, _ *election.Term) error { return work(ctx) })
	},
	"Do": func(ctx context.Context, node *quorumlock.Node, work func(context.Context) error) error {
		return node.Do(ctx, "exporter", func(ctx context.Context, _ fencing.Token) error { return work(ctx) })
	},
	"Cron": func(ctx context.Context, node *quorumlock.Node, work func(context.Context) error) error {
		return election.Cron(ctx, node, "exporter", election.Every(5*time.Second), func(ctx context.Context, _ time.Time, _ fencing.Token) error { return work(ctx) })
	},
}

// A deafFunction runs under a lock in replica 1, and ignores its context.
type deafFunction struct {
	*locktest.Cluster
	cancelCall func()
	finish     func()
}

func withDeafFunction(t *testing.T, call lockedCall, test func(*testing.T, deafFunction)) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL = quorumlock.DefaultElectionTimeout, quorumlock.DefaultSessionTTL
			o.Logger = slog.New(slog.DiscardHandler)
		}})
		ctx, cancel := context.WithCancel(t.Context())
		began, finished := make(chan struct{}), make(chan struct{})
		f := deafFunction{Cluster: c, cancelCall: cancel, finish: sync.OnceFunc(func() { close(finished) })}
		var calls sync.WaitGroup
		defer calls.Wait()
		defer cancel()
		defer f.finish()
		begin := sync.OnceFunc(func() { close(began) }) // Cron calls the function again
		calls.Go(func() {
			_ = call(ctx, c.Node(1), func(context.Context) error {
				begin()
				<-finished
				return election.ErrStop
			})
		})
		<-began
		test(t, f)
	})
}

// loseLock cuts the replica off until it has lost its locks.
func (f deafFunction) loseLock(t *testing.T) {
	other, err := f.Node(1).Acquire(t.Context(), "other")
	require.NoError(t, err)
	f.Isolate(1)
	<-other.Done()
	f.Heal()
}

func (f deafFunction) probeAfter(wait time.Duration) int {
	time.Sleep(wait)
	synctest.Wait()
	response := httptest.NewRecorder()
	app.Live(f.Node(1)).ServeHTTP(response, testenv.Local(httptest.NewRequest(http.MethodGet, "/live", nil)))
	return response.Code
}

func TestLiveFailsWhileAFunctionOutlastsItsLostLock(t *testing.T) {
	for name, call := range lockedCalls {
		t.Run(name, func(t *testing.T) {
			withDeafFunction(t, call, func(t *testing.T, f deafFunction) {
				require.Equal(t, http.StatusOK, f.probeAfter(11*time.Second))
				f.loseLock(t)
				require.Equal(t, http.StatusOK, f.probeAfter(9*time.Second))
				require.Equal(t, http.StatusServiceUnavailable, f.probeAfter(2*time.Second))
				f.finish()
				require.Equal(t, http.StatusOK, f.probeAfter(0))
			})
		})
	}
}

// A function that is slow to end under a lock that it still holds is no second holder.
func TestLiveCountsFromTheLossAndNotFromTheCancellation(t *testing.T) {
	testenv.SkipSlow(t)
	for name, call := range lockedCalls {
		t.Run(name, func(t *testing.T) {
			withDeafFunction(t, call, func(t *testing.T, f deafFunction) {
				f.cancelCall()
				require.Equal(t, http.StatusOK, f.probeAfter(20*time.Second))
				f.loseLock(t)
				require.Equal(t, http.StatusOK, f.probeAfter(9*time.Second))
				require.Equal(t, http.StatusServiceUnavailable, f.probeAfter(2*time.Second))
			})
		})
	}
}

func TestLiveAllowsALongerGrace(t *testing.T) {
	withDeafFunction(t, runWith(election.Grace(20*time.Second)), func(t *testing.T, f deafFunction) {
		f.loseLock(t)
		require.Equal(t, http.StatusOK, f.probeAfter(19*time.Second))
		require.Equal(t, http.StatusServiceUnavailable, f.probeAfter(2*time.Second))
	})
}
