// Command kubernetes is an application with a singleton, a scheduled job, the dashboard and probes. It takes its
// configuration from the environment, so one image serves both manifests beside it. In deployment.yaml, all pods are
// identical. In quorumlock.yaml, a StatefulSet runs the replicas, and the pods with REPLICAS are workers that lock
// through them. docs/KUBERNETES.md explains both.
package main

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/remote"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stderr, nil)))
	if err := run(ctx, os.Getenv); err != nil {
		slog.Error("the application failed", "error", err)
		os.Exit(1)
	}
}

// pageOptions lets who shows the token do everything on the page, and nobody if there is
// none. An application asks its own rights instead: who is this, and may they?
func pageOptions(token string) dashboard.Options {
	if token == "" {
		return dashboard.Options{}
	}
	return dashboard.Options{
		ChangeMembers: true,
		Authorize: func(r *http.Request, a dashboard.Action) error {
			if subtle.ConstantTimeCompare([]byte(r.Header.Get("Authorization")), []byte("Bearer "+token)) != 1 {
				return errors.New("the operator's token is missing or wrong")
			}
			slog.Info("operator", "action", string(a.Kind), "replica", a.Replica, "dead", a.Dead, "address", a.Address,
				"name", a.Name, "by", a.By, "reason", a.Reason)
			return nil
		},
	}
}

func run(ctx context.Context, getenv func(string) string) error {
	node, jobs, err := join(ctx, getenv)
	if err != nil {
		return err
	}
	// No deferred Close: it would wait for a hung disk. Serve ends with Shutdown, which has a deadline.
	if clients := getenv("CLIENTS"); clients != "" {
		// A port of its own, which only the workers reach: whoever does can take any lock.
		l, err := net.Listen("tcp", clients)
		if err != nil {
			bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			defer cancel()
			return errors.Join(err, node.Shutdown(bounded))
		}
		door := &http.Server{Handler: remote.NewHandler(node, remote.HandlerOptions{}), Protocols: remote.Protocols(), ReadHeaderTimeout: 5 * time.Second}
		go door.Serve(l)
		defer door.Close() // after the node has ended, and its clients have gone to others
	}
	mux := http.NewServeMux()
	mux.Handle("GET /live", app.Live(node))
	mux.Handle("GET /ready", app.Ready(node))
	mux.Handle("/quorumlock/", http.StripPrefix("/quorumlock", dashboard.New(node, pageOptions(getenv("OPERATOR_TOKEN")))))
	return app.Serve(ctx, node, &http.Server{Addr: getenv("HTTP"), Handler: mux, ReadHeaderTimeout: 5 * time.Second}, jobs...)
}

// A job runs in the background until its context ends.
type job = func(context.Context) error

// join opens this pod's node, or connects a worker to the replicas, and returns the pod's jobs. The name in REPLICAS has the
// addresses of all replicas.
func join(ctx context.Context, getenv func(string) string) (*quorumlock.Node, []job, error) {
	if replicas := getenv("REPLICAS"); replicas != "" {
		node, err := remote.Connect(ctx, remote.Options{Replicas: strings.Split(replicas, ","), Owner: getenv("POD_NAME"), Logger: slog.Default()})
		return node, []job{func(ctx context.Context) error { return work(ctx, node) }}, err
	}
	opts, err := app.FromEnv(getenv)
	if err != nil {
		return nil, nil, err
	}
	opts.Logger = slog.Default()
	node, err := quorumlock.Open(opts)
	return node, []job{
		func(ctx context.Context) error { return export(ctx, node) },
		func(ctx context.Context) error { return report(ctx, node) },
	}, err
}

// export is a singleton: it runs in one pod at a time. It passes to the newest pod, which a rolling update will not stop again.
func export(ctx context.Context, node *quorumlock.Node) error {
	return election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
		slog.Info("the exporter starts", "token", uint64(term.Token()))
		defer slog.Info("the exporter stops", "token", uint64(term.Token()))
		<-ctx.Done() // an application would export until then, and send the token with each write
		return nil
	}, election.PreferNewest())
}

// report is a scheduled job: every pod has the schedule, and at most one of them gets each run.
func report(ctx context.Context, node *quorumlock.Node) error {
	const period = time.Second
	for {
		planned := time.Now().Truncate(period).Add(period)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Until(planned)):
		}
		switch claimed, err := node.ClaimTime(ctx, "report", planned); {
		case claimed:
			slog.Info("the report runs", "planned", planned)
		case err != nil && ctx.Err() == nil:
			slog.Warn("the report could not be claimed", "planned", planned, "error", err)
		}
	}
}

// work is what the workers are there for: here, invoices, each of them in one worker at a time.
func work(ctx context.Context, node *quorumlock.Node) error {
	for ctx.Err() == nil {
		err := node.Do(ctx, fmt.Sprintf("invoice/%d", rand.IntN(100)), func(ctx context.Context, _ fencing.Token) error {
			select { // an application would pay it
			case <-ctx.Done():
			case <-time.After(time.Second):
			}
			return nil
		})
		if err != nil && !quorumlock.Retryable(err) && ctx.Err() == nil {
			return err
		}
	}
	return nil
}
