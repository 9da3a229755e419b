package discovery

import (
	"cmp"
	"context"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// A Table shows the instances to an operator.
type Table struct {
	Rows  []exchange.Row    // sorted by name
	Names map[uint64]string // by client number and by replica ID, including those of recent members
	Self  string            // this instance's name
}

// Table returns the instances as the leader knows them, since only that hears from all. If no leader answers before ctx
// ends, it returns what this instance knows.
func (in *Instance) Table(ctx context.Context) Table {
	rows := in.leaderRows(ctx)
	if rows == nil {
		rows = in.knownRows()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.names.table(rows, namedAddress{in.state.Label, in.state.Address()})
}

// table takes in the labels of the rows, and gives each instance a name that no other has.
func (n *hostnames) table(rows []exchange.Row, self namedAddress) Table {
	n.mu.Lock()
	defer n.mu.Unlock()
	sharers := make(map[string]int)
	for _, r := range rows {
		n.byAddress[r.Address] = cmp.Or(r.Clean(), n.byAddress[r.Address]) // a new leader has never heard the dead
		sharers[n.byAddress[r.Address].Host]++
	}
	name := func(host, address string) string {
		if host != "" && sharers[host] > 1 {
			host += "@" + address
		}
		return printable.Escape(cmp.Or(host, address))
	}
	t := Table{Rows: rows, Names: make(map[uint64]string), Self: name(self.Clean().Host, self.address)}
	for id, r := range n.byReplica {
		t.Names[id] = name(r.Host, r.address)
	}
	for i, r := range t.Rows {
		t.Rows[i].Name = name(n.byAddress[r.Address].Host, r.Address)
		if r.Client != 0 {
			t.Names[r.Client] = t.Rows[i].Name
		}
	}
	slices.SortFunc(t.Rows, func(a, b exchange.Row) int { return cmp.Compare(a.Name, b.Name) })
	return t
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
	return in.rowsAt(ctx, leader)
}

// rowsAt asks the instance at address for its knownRows, or returns nil. It needs no timeout, since a stream closes when
// its other end falls silent.
func (in *Instance) rowsAt(ctx context.Context, address string) []exchange.Row {
	s, err := in.dial(ctx, address)
	if err != nil {
		return nil
	}
	defer s.Close()
	defer context.AfterFunc(ctx, s.Close)()
	_ = exchange.Send(s, exchange.Message{Table: true}) // after a failure here or below, there are no rows
	response, _ := exchange.Receive[exchange.Message](s, exchange.MaxMessageBytes)
	return response.Rows
}

// knownRows describes the instances without asking any.
func (in *Instance) knownRows() (rows []exchange.Row) {
	var clients map[string]uint64
	if r := in.Hosted(); r != nil {
		clients = r.ClientNumbers()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	c := cmp.Or(in.state.Cluster(), in.names.lastCluster(), new(report.Cluster))
	all := map[string]report.Member{in.state.Address(): {}}
	for _, address := range in.state.List.Addresses {
		all[address] = report.Member{}
	}
	for _, m := range c.Members {
		all[m.Address] = m
	}
	delete(all, "")
	for address, m := range all {
		r := in.reportFromLocked(address)
		l := in.names.at(address)
		row := exchange.Row{Label: l, Address: address, Client: clients[l.Key], Answers: r != nil}
		if r == nil || !hasLostReplica(r, c, m.ID) {
			row.Replica = m.ID
			row.Voting = m.Voting
		}
		if contact := in.contacts[address]; r != nil {
			row.Zone = r.Zone
			row.Level = r.Level
			row.SecretCount = r.SecretCount
		} else if contact != nil && contact.Err != nil {
			row.Error = describeExchangeError(contact.Err)
		}
		rows = append(rows, row)
	}
	return rows
}

// hasLostReplica reports whether r shows that the instance at a member's address has restarted without its replica.
func hasLostReplica(r *report.Report, c *report.Cluster, member uint64) bool {
	// Followers rarely exchange reports, so the latest report of a new member can be from before its invitation.
	predatesMember := r.Follows(c) && !r.Cluster.HasMember(member)
	return !predatesMember && !r.Resuming && !r.Hosts(c, member)
}
