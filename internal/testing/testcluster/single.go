package testcluster

import (
	"cmp"
	"testing"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

// Single opens a cluster of one replica on Loopback, until the test ends. It sets the ID, the addresses and the timeouts of o,
// and the directory if o has none.
func Single(t testing.TB, o quorumlock.Options) *quorumlock.Node {
	t.Helper()
	n := NewOn(t, Loopback, Members(1)).Nodes[0]
	o.ReplicaID, o.Address, o.Members, o.Dir = n.ID(), n.Address, n.Options.Members, cmp.Or(o.Dir, n.Options.Dir)
	o.ElectionTimeout, o.SessionTTL = locktest.DefaultElectionTimeout, SessionTTL
	n.Options = o
	AwaitReady(t, n.Start().Node)
	return n.Node
}
