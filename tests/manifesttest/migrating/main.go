// Command migrating takes a lock, as for a migration, before it opens its HTTP port. So it answers no probe until there is a
// cluster. It then runs a singleton, which logs as the example's does, and a spread of 48 tenants.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stderr, nil)))
	if err := run(ctx); err != nil {
		slog.Error("the application failed", "error", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	opts, err := app.FromEnv(os.Getenv)
	if err != nil {
		return err
	}
	opts.Logger = slog.Default()
	node, err := quorumlock.Open(opts)
	if err != nil {
		return err
	}
	if err := node.Ready(ctx); err != nil {
		return err
	}
	if err := node.Do(ctx, "migration", migrate); err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.Handle("GET /live", app.Live(node))
	mux.Handle("GET /ready", app.Ready(node))
	server := &http.Server{Addr: os.Getenv("HTTP"), Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	return app.Serve(ctx, node, server,
		func(ctx context.Context) error { return election.Run(ctx, node, "exporter", export) },
		func(ctx context.Context) error {
			return election.Spread(ctx, node, "tenant/", listTenants, serveTenant)
		},
	)
}

func migrate(context.Context, fencing.Token) error {
	slog.Info("the migration runs")
	return nil
}

func export(ctx context.Context, term *election.Term) error {
	slog.Info("the exporter starts", "token", uint64(term.Token()))
	<-ctx.Done()
	slog.Info("the exporter stops", "token", uint64(term.Token()))
	return nil
}

func listTenants(context.Context) (tenants []string, err error) {
	for i := range 48 {
		tenants = append(tenants, fmt.Sprint("tenant-", i))
	}
	return tenants, nil
}

func serveTenant(ctx context.Context, tenant string, term *election.Term) error {
	slog.Info("the tenant starts", "tenant", tenant, "token", uint64(term.Token()))
	<-ctx.Done()
	slog.Info("the tenant stops", "tenant", tenant, "token", uint64(term.Token()))
	return nil
}
