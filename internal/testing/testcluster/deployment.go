package testcluster

import (
	"context"
	"fmt"
	"maps"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A Deployment says how the nodes find each other, and how many there are at first.
type Deployment interface {
	size() int
	configure(*Node)
	// checkVoters gets the statuses of all running nodes.
	checkVoters([]quorumlock.Status) error
}

// Members is this many replicas with Options.Members. IDs count from 1, and later replicas have Options.Join.
type Members int

func (d Members) size() int { return int(d) }

func (d Members) configure(n *Node) {
	o := &n.Options
	o.ReplicaID, o.Address, o.Join = uint64(n.ordinal), n.Address, n.ordinal > d.size()
	if !o.Join {
		o.Members = make(map[uint64]string)
		for _, member := range n.Cluster.Nodes {
			o.Members[uint64(member.ordinal)] = member.Address
		}
	}
}

func (Members) checkVoters(all []quorumlock.Status) error { return checkAllVote(all) }

// Peers is this many replicas with Options.Peers. They bootstrap without a grace period, unless they have WithGrace.
type Peers int

func (d Peers) size() int { return int(d) }

func (Peers) configure(n *Node) {
	n.Options.Address, n.Options.Peers = n.Address, Addresses(n.Cluster.Nodes...)
	probe.SkipGrace(&n.Options)
}

func (Peers) checkVoters(all []quorumlock.Status) error { return checkAllVote(all) }

// WithGrace makes a bootstrap from Peers wait for former leases, as it does in production.
func WithGrace(o *quorumlock.Options) { probe.Overrides(o).Grace = 0 }

func checkAllVote(all []quorumlock.Status) error {
	for _, s := range all {
		if len(s.Voters) != min(len(all), quorumlock.MaxVoters) || s.Level != s.MaxLevel {
			return fmt.Errorf("replica %d of %d has the voters %v, at feature level %d of %d", s.ReplicaID, len(all), s.Voters, s.Level, s.MaxLevel)
		}
	}
	return nil
}

// Discover is this many instances with Options.Discover. Cluster.List names each from its creation until it is deleted.
type Discover int

func (d Discover) size() int { return int(d) }

func (Discover) configure(n *Node) {
	if n.Host != nil {
		n.Address = ipAddress(n.Host)
	} else {
		n.Options.Address = n.Address // all instances share the interface
	}
	list := n.Cluster.List
	list.Change(func(addresses []string) []string { return append(addresses, n.Address) })
	n.Options.Owner = n.Name
	n.Options.Discover = func(context.Context) ([]string, error) { return list.answerTo(n) }
}

// checkVoters requires one cluster, with the largest odd number of voters.
func (Discover) checkVoters(all []quorumlock.Status) error {
	voters := 0
	for _, s := range all {
		if !s.Client {
			voters++
		}
	}
	for _, s := range all {
		switch first := all[0]; {
		case s.ClusterID == "" || s.ClusterID != first.ClusterID || !maps.Equal(s.Voters, first.Voters):
			return fmt.Errorf("one instance follows %q with %v, and another %q with %v", s.ClusterID, s.Voters, first.ClusterID, first.Voters)
		case len(s.Voters) != min((len(all)-1)|1, quorumlock.MaxVoters) || voters != len(s.Voters):
			return fmt.Errorf("%d instances have the voters %v, of which %d run", len(all), s.Voters, voters)
		}
	}
	return nil
}
