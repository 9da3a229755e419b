// Command ownmain is a service that starts and stops its own server and jobs with errgroup, without app.Serve.
// docs/SERVICE.md explains it. To try it as a single process:
//
//	QUORUMLOCK_DEV=1 go run ./examples/ownmain
//	curl -X POST http://127.0.0.1:8080/reindex/4711
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("HTTP"), ":8080"))
	if err != nil {
		log.Fatal(err)
	}
	slog.Info("serving HTTP", "address", listener.Addr())

	opts, err := app.FromEnv(os.Getenv)
	if err != nil {
		log.Fatal(err)
	}
	node, err := quorumlock.Open(opts) // does not wait for the other instances
	if err != nil {
		log.Fatal(err)
	}
	if err := serve(ctx, node, listener); err != nil {
		log.Fatal(err)
	}
}

// serve runs the server and the jobs until ctx is canceled or one of them fails. It then shuts the node down.
func serve(ctx context.Context, node *quorumlock.Node, listener net.Listener) error {
	mux := http.NewServeMux()
	mux.Handle("GET /live", app.Live(node))
	mux.Handle("GET /ready", app.Ready(node))
	mux.Handle("POST /reindex/{customer}", reindex(node))
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}

	group, ctx := errgroup.WithContext(ctx)
	start := func(task func() error) {
		group.Go(func() error {
			err := task()
			if errors.Is(err, context.Canceled) || errors.Is(err, http.ErrServerClosed) {
				return nil // a normal stop
			}
			return err
		})
	}
	start(func() error { return node.Ready(ctx) }) // fails if the node can never take locks
	start(func() error { return election.Run(ctx, node, "exporter", export) })
	start(func() error { return election.Cron(ctx, node, "report", election.Every(time.Minute), report) })
	start(func() error { return server.Serve(listener) })
	start(func() error {
		<-ctx.Done()
		drainCtx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		return server.Shutdown(drainCtx) // requests keep their locks while they finish
	})
	err := group.Wait()

	shutdownCtx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	return errors.Join(err, node.Shutdown(shutdownCtx))
}
