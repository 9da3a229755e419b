package guidetest

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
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

// This file contains the code of docs/ELECTIONS.md, and tests what the page says about it.

func singleton(ctx context.Context, node *quorumlock.Node, export func(context.Context, fencing.Token) error) error {
	err := election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
		return export(ctx, term.Token()) // ctx is canceled before another instance takes over
	})
	return err
}

func watchedSingleton(ctx context.Context, node *quorumlock.Node, mux *http.ServeMux, export func(context.Context, *election.Term) error, makesProgress func(context.Context) error) error {
	watchdog, check := election.Watchdog()
	mux.Handle("GET /live", app.Live(node, check))

	err := election.Run(ctx, node, "exporter", export, election.Health(makesProgress, 5*time.Second), watchdog)
	return err
}

func spreadTenants(ctx context.Context, node *quorumlock.Node, listTenants func(context.Context) ([]string, error), poll func(context.Context, string, fencing.Token) error) error {
	err := election.Spread(ctx, node, "tenant/", listTenants, func(ctx context.Context, tenant string, term *election.Term) error {
		return poll(ctx, tenant, term.Token()) // ctx is canceled before another instance gets this tenant
	})
	return err
}

func deliverAll(ctx context.Context, tenant string, term *election.Term, deliverNextBatch func(context.Context, string) (int, error)) error {
	for ctx.Err() == nil {
		delivered, err := deliverNextBatch(ctx, tenant)
		term.Progress(delivered)
		if err != nil {
			return err
		}
	}
	return nil
}

func TestKeyThatDeliversBeforeItFailsRestartsSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var batches atomic.Int32
		stop := serveOnAll(t, func(ctx context.Context, node *quorumlock.Node) error {
			listTenants := func(context.Context) ([]string, error) { return []string{"acme"}, nil }
			return election.Spread(ctx, node, "tenant/", listTenants, func(ctx context.Context, tenant string, term *election.Term) error {
				return deliverAll(ctx, tenant, term, func(context.Context, string) (int, error) {
					batches.Add(1)
					return 1, errors.New("the connection was reset")
				})
			})
		})
		time.Sleep(10 * time.Second)
		require.Greater(t, batches.Load(), int32(50), "a growing backoff would allow fewer than ten")
		stop()
	})
}

func TestSpreadRunsEachTenantOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listTenants := func(context.Context) ([]string, error) { return []string{"acme", "globex", "initech", "umbrella"}, nil }
		var polls atomic.Int32
		stop := serveOnAll(t, func(ctx context.Context, node *quorumlock.Node) error {
			return spreadTenants(ctx, node, listTenants, func(ctx context.Context, _ string, _ fencing.Token) error {
				polls.Add(1)
				<-ctx.Done()
				return ctx.Err()
			})
		})
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 4, polls.Load())
		stop()
	})
}

func every(ctx context.Context, node *quorumlock.Node, interval time.Duration, report func(context.Context, time.Time, fencing.Token) error) error {
	err := election.Cron(ctx, node, "report", election.Every(interval), func(ctx context.Context, planned time.Time, token fencing.Token) error {
		return report(ctx, planned, token) // ctx is canceled if the job's lock is lost, or 8 s after SIGTERM
	})
	return err
}

// serveOnAll runs a job under app.Serve on each of three replicas, in the caller's bubble. stop ends the processes, and
// checks that none had ended before.
func serveOnAll(t *testing.T, job func(context.Context, *quorumlock.Node) error) (stop func()) {
	c := locktest.New(t, locktest.Config{Replicas: 3, Seed: testenv.Seed(t)})
	ctx, cancel := context.WithCancel(t.Context())
	var processes sync.WaitGroup
	for _, id := range c.Replicas() {
		processes.Go(func() {
			err := app.Serve(ctx, c.Node(id), nil, func(ctx context.Context) error { return job(ctx, c.Node(id)) })
			if ctx.Err() == nil {
				t.Errorf("process %d ended early: %v", id, err)
			}
		})
	}
	return func() {
		cancel()
		processes.Wait()
	}
}

// The function fails more often than there are processes.
func TestFailingSingletonEndsNoProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terms atomic.Int32
		defer serveOnAll(t, func(ctx context.Context, node *quorumlock.Node) error {
			return singleton(ctx, node, func(ctx context.Context, _ fencing.Token) error {
				if terms.Add(1) < 5 {
					return errors.New("the database is down")
				}
				<-ctx.Done()
				return ctx.Err()
			})
		})()
		testenv.Eventually(t, "the fifth term", func() bool { return terms.Load() == 5 })
	})
}

func TestWatchdogCatchesOnlyAFunctionThatOutlivesItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Replicas: 1, Seed: testenv.Seed(t)}).Node(1)
		ctx, cancel := context.WithCancel(t.Context())
		var isStalled atomic.Bool
		mux, began, hang := http.NewServeMux(), make(chan struct{}), make(chan struct{})
		var run sync.WaitGroup
		defer run.Wait()
		defer close(hang)
		defer cancel()
		run.Go(func() {
			_ = watchedSingleton(ctx, node, mux, func(context.Context, *election.Term) error {
				close(began)
				<-hang
				return nil
			}, func(context.Context) error {
				if isStalled.Load() {
					return errors.New("no progress")
				}
				return nil
			})
		})
		probeAfter := func(d time.Duration) int {
			<-time.After(d)
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/live", nil))
			return w.Code
		}
		<-began
		require.Equal(t, http.StatusOK, probeAfter(32*time.Second), "it hangs within its term")
		isStalled.Store(true) // the next check is due in 3 s
		require.Equal(t, http.StatusOK, probeAfter(12*time.Second))
		require.Equal(t, http.StatusServiceUnavailable, probeAfter(2*time.Second))
	})
}

func TestFailingCronJobRunsOncePerPlannedTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const interval = 2 * time.Second
		var runs atomic.Int32
		defer serveOnAll(t, func(ctx context.Context, node *quorumlock.Node) error {
			return every(ctx, node, interval, func(context.Context, time.Time, fencing.Token) error {
				runs.Add(1)
				return errors.New("the database is down")
			})
		})()
		<-time.After(time.Until(time.Now().Truncate(interval).Add(4*interval + interval/2)))
		require.EqualValues(t, 4, runs.Load())
	})
}
