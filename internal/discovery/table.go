package discovery

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
)

// Table returns the instances as the leader knows them, since only that hears from all. If no leader answers before ctx
// ends, it returns what this instance knows.
func (in *Instance) Table(ctx context.Context) status.Table {
	rows := in.leaderRows(ctx)
	if rows == nil {
		rows = in.knownRows()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.view.Table(rows)
}

// CountListed returns the number of addresses in the list of instances.
func (in *Instance) CountListed() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.state.List.Addresses)
}

// leaderRows asks another instance that leads, or returns nil. It is no exchange, whose failure would count against the
// leader.
func (in *Instance) leaderRows(ctx context.Context) (rows []exchange.Row) {
	in.mu.Lock()
	leader := in.state.Leader()
	found := in.hasLeaderLocked() && !in.state.IsLeader()
	in.mu.Unlock()
	if !found || ctx.Err() != nil {
		return nil
	}
	attempt := in.tableTimeout.Begin(in.times.Unit)
	start := in.Uptime()
	defer func() { attempt.End(in.Uptime()-start, rows != nil) }()
	ctx, cancel := in.Clock.WithTimeout(ctx, attempt.TimeLimit)
	defer cancel()
	return in.contacts.rowsAt(ctx, leader)
}

// knownRows describes the instances without asking any.
func (in *Instance) knownRows() []exchange.Row {
	var clients map[string]uint64
	if r := in.Hosted(); r != nil {
		clients = r.ClientNumbers()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.view.Rows(clients)
}
