package dashboard

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/sessions"
)

// instances returns the table of instances, which is empty without Options.Discover. It may ask the leader.
func (h *handler) instances(ctx context.Context) node.InstanceTable {
	return door.Core(h.node).Instances(ctx)
}

// instanceNames names the instances by the numbers of their processes. A slot of the fast tier gives a process a number of
// its own, which only that slot knows. So the owner of a session must tell the instance.
func (h *handler) instanceNames(ctx context.Context, openSessions []quorumlock.SessionInfo) map[uint64]string {
	table := h.instances(ctx)
	byOwner := make(map[string]string)
	for _, s := range openSessions {
		if name := table.Names[s.Replica]; name != "" {
			byOwner[s.Owner] = name
		}
	}
	guesses := make(map[uint64]string)
	for _, s := range openSessions {
		owner := defaultOwner.FindStringSubmatch(s.Owner) // several instances may share any other owner
		if owner == nil || table.Names[s.Replica] != "" {
			continue
		}
		host := owner[1]
		if name := byOwner[s.Owner]; name != "" {
			guesses[s.Replica] = name
		} else if slices.ContainsFunc(table.Rows, func(r exchange.Row) bool { return r.Name == host }) {
			guesses[s.Replica] = host
		}
	}
	if len(guesses) == 0 {
		return table.Names
	}
	clients, err := h.node.Clients(ctx)
	if err != nil {
		return table.Names // the page is worth showing with numbers
	}
	for _, c := range clients {
		delete(guesses, c.ID) // a remote client may run on the host of an instance
	}
	maps.Copy(table.Names, guesses)
	return table.Names
}

// defaultOwner matches the default of Options.Owner: a host and a process ID.
var defaultOwner = regexp.MustCompile(`^(.+)/\d+$`)

// knownInstances asks no other instance, and so may name only this one and the members.
func knownInstances(n *quorumlock.Node) node.InstanceTable {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return door.Core(n).Instances(ctx)
}

// hasReplica reports whether s describes a replica. Status.Client is also true for an instance that hosts a non-voter.
func hasReplica(s quorumlock.Status) bool {
	hasReplicaID := s.ReplicaID != 0 && !sessions.IsClient(s.ReplicaID)
	return !s.Client || hasReplicaID
}

// processName names a replica or a client, by its instance if that is known.
func processName(id uint64, instance string) string {
	switch {
	case instance != "":
		return instance
	case id == 0:
		return "a process without an id"
	case sessions.IsClient(id):
		return "client " + formatUint(id)
	}
	return "replica " + formatUint(id)
}

func toAPIInstances(s quorumlock.Status, t node.InstanceTable) (all []api.Member) {
	for _, r := range t.Rows {
		m := toAPIMember(s, quorumlock.Member{ID: r.Replica, Address: r.Address, Zone: r.Zone, Voting: r.Voting, MaxLevel: int(r.Level)})
		m.InstanceName, m.Client, m.Self, m.Trouble = r.Name, r.Client, r.Name == t.Self, cmp.Or(m.Trouble, r.Error)
		m.SecretCount = r.SecretCount
		if m.Reachable == nil && r.Answers || r.Error != "" { // a voter's instance may answer while its replica is stalled
			m.Reachable = &r.Answers
		}
		all = append(all, m)
	}
	return all
}
