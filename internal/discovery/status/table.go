package status

import (
	"cmp"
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

// Table returns the table with the given rows, which may be from another instance.
func (v *View) Table(rows []exchange.Row) Table {
	return v.Names.table(rows, namedAddress{v.State.Label, v.State.Address()})
}

// table takes in the labels of the rows, and gives each instance a name that no other has.
func (n *Names) table(rows []exchange.Row, self namedAddress) Table {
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

// Rows describes the instances without asking any. clients has the numbers of the clients by their keys.
func (v *View) Rows(clients map[string]uint64) (rows []exchange.Row) {
	c := cmp.Or(v.State.Cluster(), v.Names.lastCluster(), new(report.Cluster))
	all := map[string]report.Member{v.State.Address(): {}}
	for _, address := range v.State.List.Addresses {
		all[address] = report.Member{}
	}
	for _, m := range c.Members {
		all[m.Address] = m
	}
	delete(all, "")
	for address, m := range all {
		r := v.reportFrom(address)
		l := v.Names.at(address)
		row := exchange.Row{Label: l, Address: address, Client: clients[l.Key], Answers: r != nil}
		if r == nil || !hasLostReplica(r, c, m.ID) {
			row.Replica = m.ID
			row.Voting = m.Voting
		}
		if p := v.State.Peers[address]; r != nil {
			row.Zone = r.Zone
			row.Level = r.Level
			row.SecretCount = r.SecretCount
		} else if p != nil && p.Err != nil {
			row.Error = describeExchangeError(p.Err)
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
