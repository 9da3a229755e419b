// Package app is what a program needs around its node: options from the environment, probes, the order in which a server,
// jobs and the node end, and statuses for errors. examples/service uses all of it.
//
//	opts, err := app.FromEnv(os.Getenv)
//	node, err := quorumlock.Open(opts)
//	mux.Handle("GET /live", app.Live(node))
//	mux.Handle("GET /ready", app.Ready(node))
//	err = app.Serve(ctx, node, &http.Server{Addr: ":8080", Handler: mux}, export)
package app

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
)

const (
	// drainTime is how long requests and jobs may go on after they were told to end, and leaveTime how long the node may
	// take to give back its locks. Together they are less than the 30 s that Kubernetes leaves a pod.
	drainTime = 10 * time.Second
	leaveTime = 15 * time.Second
)

// Serve runs a server and jobs until ctx ends, and then ends all in the order in which nobody loses a lock:
//
//  1. The server accepts no more requests, and the contexts of the jobs end. Requests and jobs under way finish, with their
//     locks. They have 10 s for that. Then connections are closed.
//  2. The node shuts down: it gives back its locks and hands over leadership, within 15 s. If its disk hangs, Serve returns
//     an error then, and a later Node.Close waits for the disk.
//
// So the program needs 25 s between SIGTERM and SIGKILL at most. Serve returns nil after that. The same happens when the
// server or a job fails, or the node can never become ready, and Serve returns that error. A job that returns nil has
// done its work. server may be nil, and a server of another kind is a job.
//
// A server with a TLSConfig serves TLS only, and the configuration must provide its certificate. Serve fails if it does not.
//
// Do not pass a server of remote.NewHandler: close it after Serve has returned, so that its clients can say where their
// locks are to go.
func Serve(ctx context.Context, node *quorumlock.Node, server *http.Server, jobs ...func(context.Context) error) error {
	all, ctx := errgroup.WithContext(ctx)
	run := func(job func(context.Context) error) {
		all.Go(func() error {
			if err := job(ctx); err != nil && (ctx.Err() == nil || !errors.Is(err, ctx.Err())) {
				return err
			}
			return nil // it was told to end
		})
	}
	run(node.Ready)
	run(func(ctx context.Context) error { return serve(ctx, server) })
	for _, job := range jobs {
		run(job)
	}
	err := wait(ctx, all)
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTime)
	defer cancel()
	return errors.Join(err, node.Shutdown(bounded))
}

// serve runs a server until ctx ends.
func serve(ctx context.Context, server *http.Server) error {
	if server == nil { // the other replicas still need this one
		<-ctx.Done()
		return nil
	}
	ended := make(chan error, 1)
	defer context.AfterFunc(ctx, func() {
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTime)
		defer cancel()
		if server.Shutdown(bounded) != nil {
			_ = server.Close() // a request that does not end
		}
		ended <- nil
	})()
	if err := listenAndServe(server); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-ended
}

// wait waits until all have ended, but no longer than they may go on after ctx.
func wait(ctx context.Context, all *errgroup.Group) error {
	ended := make(chan error, 1)
	go func() { ended <- all.Wait() }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-ended:
		return err
	case <-time.After(drainTime + time.Second):
		return fmt.Errorf("app: a job ignores that its context has ended: %w", context.Cause(ctx))
	}
}
