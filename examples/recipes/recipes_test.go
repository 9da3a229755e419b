// Package recipes has the code of docs/RECIPES.md, and tries it.
package recipes

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os/exec"
	"time"

	"github.com/riverqueue/river"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
)

func oneAtATime(node *quorumlock.Node, resource func(*http.Request) string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		patience, stop := context.WithTimeout(r.Context(), 5*time.Second)
		defer stop()
		hold, err := node.Acquire(patience, resource(r), quorumlock.MaxQueue(20))
		if err != nil {
			slog.Warn("a request did not get its lock", "err", err)
			status := app.HTTPStatus(err) // 409 after waiting 5 s, 429 if 20 are waiting, 503 without a quorum
			http.Error(w, http.StatusText(status), status)
			return
		}
		defer hold.Release(r.Context())
		ctx, cancel := hold.Context(r.Context()) // canceled if the lock is lost
		defer cancel()
		next.ServeHTTP(w, r.WithContext(httpfence.NewContext(ctx, hold.Name(), hold.Token())))
	})
}

type invoiceArgs struct {
	Customer string `json:"customer"`
}

func (invoiceArgs) Kind() string { return "invoice" }

type invoiceWorker struct {
	river.WorkerDefaults[invoiceArgs]
	node    *quorumlock.Node
	invoice func(ctx context.Context, customer string, token fencing.Token) error
}

func (w *invoiceWorker) Work(ctx context.Context, job *river.Job[invoiceArgs]) error {
	hold, err := w.node.TryAcquire(ctx, "customer/"+job.Args.Customer)
	if errors.Is(err, quorumlock.ErrHeld) || errors.Is(err, quorumlock.ErrNoQuorum) {
		return river.JobSnooze(5 * time.Second) // does not count as an attempt, and frees the worker
	}
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	held, cancel := hold.Context(ctx)
	defer cancel()
	return w.invoice(held, job.Args.Customer, hold.Token())
}

type cache interface {
	Get(key string) (value string, ok bool)
	Set(key, value string)
}

func cached(ctx context.Context, node *quorumlock.Node, c cache, key string, build func(context.Context) (string, error)) (string, error) {
	value, ok := c.Get(key)
	if ok {
		return value, nil
	}
	err := node.Do(ctx, "fast/cache/"+key, func(ctx context.Context, _ fencing.Token) (err error) {
		if value, ok = c.Get(key); ok {
			return nil // another caller built the entry while this caller waited
		}
		if value, err = build(ctx); err == nil {
			c.Set(key, value)
		}
		return err
	})
	return value, err
}

func atMostTen(ctx context.Context, node *quorumlock.Node, call func(context.Context) error) error {
	return node.Do(ctx, "bank api", func(ctx context.Context, _ fencing.Token) error {
		return call(ctx)
	}, quorumlock.Limit(10))
}

func unlessRunning(ctx context.Context, node *quorumlock.Node, job string, run func(context.Context) error) error {
	hold, err := node.TryAcquire(ctx, "job/"+job, quorumlock.MinHold(time.Minute), quorumlock.MaxHold(time.Hour))
	if errors.Is(err, quorumlock.ErrHeld) {
		return nil // another process is running the job, or started it less than a minute ago
	}
	if err != nil {
		return err
	}
	defer hold.Release(ctx)
	held, cancel := hold.Context(ctx) // canceled if the lock is lost, or before the hour is over
	defer cancel()
	return run(held)
}

func machine(ctx context.Context, node *quorumlock.Node) (*quorumlock.Hold, error) {
	return node.Acquire(ctx, "machines", quorumlock.Limit(1024), quorumlock.LockDelay(10*time.Second))
}

func snowflake(machine *quorumlock.Hold, now time.Time, sequence int64) (int64, error) {
	if err := machine.Err(); err != nil {
		return 0, err // another process may get this number soon, so acquire a new number
	}
	epoch := time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC) // the 41 bits of the timestamp last until 2095
	return now.Sub(epoch).Milliseconds()<<22 | int64(machine.Slots()[0])<<12 | sequence, nil
}

func runAlone(ctx context.Context, node *quorumlock.Node, command string, args ...string) error {
	return node.Do(ctx, "migrations/billing", func(ctx context.Context, _ fencing.Token) error {
		return exec.CommandContext(ctx, command, args...).Run() // killed if the lock is lost
	})
}
