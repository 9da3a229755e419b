// Command kubernetes is an application as a StatefulSet runs it: a replica that takes who
// it is from its environment, a page, and an answer for each probe. With REPLICAS it is a
// worker of a Deployment: a client, which locks through the replicas. quorumlock.yaml
// beside it is the manifest, and docs/KUBERNETES.md explains both.
package main

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"log"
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
	if err := run(ctx, os.Getenv); err != nil {
		log.Fatal(err)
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
	node, job, err := join(ctx, getenv)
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
	return app.Serve(ctx, node, &http.Server{Addr: getenv("HTTP"), Handler: mux, ReadHeaderTimeout: 5 * time.Second},
		func(ctx context.Context) error { return job(ctx, node) })
}

// join opens this pod's replica, or, in a Deployment, a client, and says what it is there for. The name in REPLICAS has the
// addresses of all replicas.
func join(ctx context.Context, getenv func(string) string) (*quorumlock.Node, func(context.Context, *quorumlock.Node) error, error) {
	log := slog.New(slog.NewJSONHandler(os.Stderr, nil))
	if replicas := getenv("REPLICAS"); replicas != "" {
		node, err := remote.Connect(ctx, remote.Options{Replicas: strings.Split(replicas, ","), Owner: getenv("POD_NAME"), Logger: log})
		return node, work, err
	}
	opts, err := app.FromEnv(getenv)
	if err != nil {
		return nil, nil, err
	}
	opts.Logger = log
	node, err := quorumlock.Open(opts)
	return node, lead, err
}

// lead is what the replicas are there for: here, a job that runs on one of them.
func lead(ctx context.Context, node *quorumlock.Node) error {
	return election.Run(ctx, node, "exporter", func(ctx context.Context, term *election.Term) error {
		slog.Info("this pod exports", "token", term.Token())
		<-ctx.Done()
		return nil
	}, election.Value(os.Getenv("POD_NAME")))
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
