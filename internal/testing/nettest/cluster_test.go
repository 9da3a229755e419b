package nettest

import (
	"fmt"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// election is the default election timeout. Time is simulated, so the tests keep the defaults.
const election = time.Second

func electionTimeout(r *testcluster.Node) time.Duration {
	return max(r.Options.ElectionTimeout, election)
}

// fill holds locks whose names have about this many bytes together.
func fill(r *testcluster.Node, bytes int) {
	const size, callers = 500, 50
	var all sync.WaitGroup
	ctx := testenv.Within(r.Cluster.T, time.Hour)
	for caller := range callers {
		all.Go(func() {
			for i := caller; i < bytes/size; i += callers {
				if _, err := r.Acquire(ctx, fmt.Sprintf("%0*d", size, i)); err != nil {
					r.Cluster.T.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}

// byMembers replaces Peers with ReplicaID and Members.
func byMembers(c *testcluster.Cluster) *testcluster.Cluster {
	members := make(map[uint64]string)
	for i, r := range c.Nodes {
		id := uint64(i + 1)
		r.Options.Peers, r.Options.ReplicaID, r.Options.Members, members[id] = nil, id, members, r.Options.Address
	}
	return c
}
