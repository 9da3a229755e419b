// Command kubernetes is an application with a singleton, a scheduled job, the dashboard, metrics and probes. It takes
// its configuration from the environment, so one image serves both manifests beside it. In deployment.yaml, all pods
// are identical. In quorumlock.yaml, five pods of a StatefulSet are replicas, and all others are clients that lock
// through them. [The Kubernetes guide] explains both.
//
// [The Kubernetes guide]: https://github.com/quorumlock/quorumlock/blob/main/docs/KUBERNETES.md
package main

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/remote"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stderr, nil)))
	slog.Info("the application starts")
	if err := run(ctx, os.Getenv); err != nil {
		slog.Error("the application failed", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, getenv func(string) string) error {
	// The server starts before the node, because a client waits in Connect for as long as no replica answers.
	web, err := net.Listen("tcp", getenv("HTTP"))
	if err != nil {
		return err
	}
	routes := newRouter()
	server := &http.Server{Handler: routes, ReadHeaderTimeout: 5 * time.Second}
	go server.Serve(web)
	defer server.Close()

	operator := bearerToken(strings.TrimSpace(getenv("OPERATOR_TOKEN")))
	var clients net.Listener
	if address := getenv("CLIENTS"); address != "" && !isClient(getenv) {
		if clients, err = operator.listen(address); err != nil {
			return err
		}
		defer clients.Close()
	}

	node, err := join(ctx, operator, getenv)
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return drain(ctx, server) // the pod was stopped before it had connected
	} else if err != nil {
		return err
	}
	// No deferred Close: it would wait for a hung disk. Serve ends with Shutdown, which has a deadline.
	routes.attach(node, operator, getenv)
	if clients != nil {
		locks := &http.Server{Handler: operator.lockService(node), Protocols: remote.Protocols(), ReadHeaderTimeout: 5 * time.Second}
		go locks.Serve(clients)
		defer locks.Close() // after the node has shut down, and its clients have moved to other replicas
	}
	return app.Serve(ctx, node, nil,
		func(ctx context.Context) error { return drain(ctx, server) },
		func(ctx context.Context) error { return export(ctx, node) },
		func(ctx context.Context) error { return report(ctx, node) },
		func(ctx context.Context) error { return pay(ctx, node) },
	)
}

// isClient reports whether this pod locks through the replicas that REPLICAS names. POD_INDEX is set in the StatefulSet,
// whose first five pods are those replicas.
func isClient(getenv func(string) string) bool {
	index, err := strconv.Atoi(getenv("POD_INDEX"))
	return getenv("REPLICAS") != "" && (err != nil || index >= quorumlock.MaxVoters)
}

// join opens this pod's node, or connects it to the replicas.
func join(ctx context.Context, operator bearerToken, getenv func(string) string) (*quorumlock.Node, error) {
	if isClient(getenv) {
		opts := remote.Options{Replicas: strings.Split(getenv("REPLICAS"), ","), Owner: getenv("POD_NAME"), Logger: slog.Default()}
		if operator != "" {
			opts.Token = func(context.Context) (string, error) { return string(operator), nil }
		}
		return remote.Connect(ctx, opts)
	}
	opts, err := app.FromEnv(getenv)
	if err != nil {
		return nil, err
	}
	opts.Logger = slog.Default()
	return quorumlock.Open(opts)
}

// drain waits for ctx to end, and then lets the server's requests finish. As a job of app.Serve, it returns before the
// node releases their locks.
func drain(ctx context.Context, server *http.Server) error {
	<-ctx.Done()
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	if server.Shutdown(bounded) != nil {
		return server.Close() // a request took too long
	}
	return nil
}
