// Package app provides what a program needs around its node: options from environment variables, health probes, an
// ordered shutdown of the server, jobs and node, and status codes for errors. examples/service uses all of it.
//
//	opts, err := app.FromEnv(os.Getenv)
//	node, err := quorumlock.Open(opts)
//	mux.Handle("GET /live", app.Live(node))
//	mux.Handle("GET /ready", app.Ready(node))
//	err = app.Serve(ctx, node, &http.Server{Addr: ":8080", Handler: mux}, backgroundJob)
package app

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/routing"
)

const (
	// drainTimeout bounds how long requests and jobs may run after shutdown starts, and nodeShutdownTimeout how long
	// the node may take to release its locks. Their sum is below Kubernetes' default termination grace period of 30 s.
	drainTimeout        = 10 * time.Second
	nodeShutdownTimeout = 15 * time.Second
)

// Serve runs a server and jobs (background functions) until ctx ends, and then shuts down in an order in which no work
// loses its lock:
//
//  1. The server stops accepting requests, and the jobs' contexts are canceled. Requests and jobs in progress have 10 s
//     to finish, and keep their locks meanwhile. Then the remaining connections are closed.
//  2. The node shuts down: it releases its locks and transfers leadership, within 15 s. A function that still runs
//     keeps its lock: see Node.Shutdown. If the disk hangs, Serve returns an error at that point, and a later Node.Close
//     waits for the disk.
//
// So the program needs up to 26 s between SIGTERM and SIGKILL. Serve returns nil after a clean shutdown. It also
// shuts down if the server or a job fails, or if the node can never become ready, and then returns that error. A job
// that returns nil has finished and causes no shutdown. server may be nil. Run a non-HTTP server as a job.
//
// So a job should retry the errors of its work, as election.Run does. If it returns one, the same work usually fails
// in the next process too, until too few are left for a quorum.
//
// A server with a TLSConfig serves TLS only, and the configuration must provide its certificate. Serve fails if it does not.
//
// Do not pass a server that serves remote.NewHandler. Close that server after Serve has returned, so that the processes
// that lock through it can still release or hand over their locks.
func Serve(ctx context.Context, node *quorumlock.Node, server *http.Server, jobs ...func(context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	run := func(job func(context.Context) error) {
		group.Go(func() error {
			if err := job(ctx); err != nil && (ctx.Err() == nil || !errors.Is(err, ctx.Err())) {
				return err
			}
			return nil // the job finished or was canceled
		})
	}
	run(node.Ready) // blocks until the node is ready, and fails if it never can be
	run(func(ctx context.Context) error { return serveHTTP(ctx, server) })
	for _, job := range jobs {
		run(job)
	}
	err := waitForJobs(ctx, node, group)
	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeShutdownTimeout)
	defer cancel()
	return errors.Join(err, node.Shutdown(shutdownCtx))
}

// serveHTTP runs server until ctx ends, and then drains it.
func serveHTTP(ctx context.Context, server *http.Server) error {
	if server == nil { // block anyway, or Serve would shut down the node, which the other replicas still need
		<-ctx.Done()
		return nil
	}
	routing.ExposeConns(server)
	drained := make(chan error, 1)
	defer context.AfterFunc(ctx, func() {
		drainCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
		defer cancel()
		if server.Shutdown(drainCtx) != nil {
			_ = server.Close() // a request outlived drainTimeout
		}
		drained <- nil
	})()
	if err := listenAndServe(server); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-drained
}

// waitForJobs waits for all goroutines in group. Once ctx has ended, it gives up shortly after drainTimeout.
func waitForJobs(ctx context.Context, node *quorumlock.Node, group *errgroup.Group) error {
	done := make(chan error, 1)
	go func() { done <- group.Wait() }()
	<-ctx.Done() // the group also cancels it when Wait returns
	select {
	case err := <-done:
		return err
	case <-time.After(drainTimeout + time.Second):
		return fmt.Errorf("app: a job is still running %v after its context ended: %w. %s", drainTimeout, context.Cause(ctx), describeHang(node))
	}
}
