package dashboard

import (
	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

// fillDeprecated sets the keys of cluster.json that clients of earlier releases read.
func fillDeprecated(c *api.Cluster, s quorumlock.Status) {
	c.Leader, c.Term, c.Applied, c.Locks, c.Token = s.Leader, s.Term, s.Applied, s.Locks, formatToken(s.Token)
	for _, members := range [][]api.Member{c.Members, c.Instances} {
		for i, m := range members {
			members[i].Leader, members[i].NoVote = m.Replica == s.Leader && s.Leader != 0, m.NonVoting
		}
	}
}
