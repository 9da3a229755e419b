package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/election/router"
)

// This file is the part to copy. Every process runs it.

// serve runs this process's share of the tenants until ctx ends, and accepts the events of all tenants at an HTTP address.
func serve(ctx context.Context, node *quorumlock.Node, name, address string) error {
	routes, err := router.New(node, address)
	if err != nil {
		return err
	}
	events := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // runs in the process that runs the tenant
		term := router.Term(r.Context())
		term.Progress(1) // the spread balances the processes by these reports
		fmt.Fprintf(w, "handled by %s with token %d", name, term.Token())
	})
	tenantOf := func(r *http.Request) string { return r.PathValue("tenant") }
	mux := http.NewServeMux()
	mux.Handle("POST /events/{tenant}", routes.ByKey("tenant/", tenantOf, events))

	server := &http.Server{Addr: address, Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	return app.Serve(ctx, node, server, func(ctx context.Context) error {
		return election.Spread(ctx, node, "tenant/", listTenants, serveTenant)
	})
}

// listTenants is called every 10 s. An application would ask its database.
func listTenants(context.Context) ([]string, error) {
	return tenants, nil
}

// serveTenant runs in one process at a time for each tenant. ctx ends when the tenant has to move.
func serveTenant(ctx context.Context, tenant string, term *election.Term) error {
	slog.Info("the tenant starts", "tenant", tenant, "token", uint64(term.Token()))
	<-ctx.Done() // an application would work until then, and send the token with each write
	slog.Info("the tenant stops", "tenant", tenant, "token", uint64(term.Token()))
	return nil
}

var tenants = []string{"apple", "birch", "cedar", "elm", "fir", "hazel", "larch", "maple", "oak", "pine", "rowan", "yew"}
