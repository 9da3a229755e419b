package main

import (
	"context"
	"log/slog"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
)

// This file is the part to copy. Every process runs it.

// runTenants runs this process's share of the tenants, until ctx ends.
func runTenants(ctx context.Context, node *quorumlock.Node) error {
	return election.Spread(ctx, node, "tenant/", listTenants, serveTenant)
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
