package client

import (
	"cmp"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/locktype"
)

// AddStatus fills in the client's health, the leader of each group and the replica that the client is connected to.
func (c *Client) AddStatus(s *locktype.Status) {
	s.Health, s.Groups = c.Poll(), make([]locktype.GroupStatus, len(c.Manager.Groups()))
	for i := range s.Groups {
		s.Groups[i].Leader, s.Groups[i].Term = c.Leader(i)
	}
	connectedReplicaID := c.linkedReplica() // 0 while disconnected
	s.Client, s.Link = true, connectedReplicaID
}

// AddStats fills in the byte counters of the link (the connection to a replica). Counting starts with the first call.
func (c *Client) AddStats(s *locktype.Stats) {
	c.meter.On.Store(true)
	s.LinkReceived, s.LinkSent = c.meter.Received.Load(), c.meter.Sent.Load()
	if c.Linked() {
		s.Links = 1
	}
}

// Poll implements health.Source. It returns the current health, computed from local state. A client does not know the
// voters, so it goes by how long the cluster has been silent.
func (c *Client) Poll() locktype.Health {
	m := c.Manager
	silence, now := m.PollSinceContact(), m.Clock.Now().Round(0)
	ready, leaderless, lastContact := m.IsReady(), silence >= m.UnreachableTimeout(), now.Add(-silence)
	h := health.Assess(nil /* voters */, ready, leaderless, lastContact, now)
	switch err := m.Err(); {
	case err != nil:
		h.Level, h.Summary = locktype.HealthFailed, err.Error()
	case h.Level == locktype.HealthOK:
		h.Summary = fmt.Sprintf("connected to replica %d", c.linkedReplica())
	default:
		h.Summary = cmp.Or(m.OutageSummary(), noReplicaText)
	}
	return h
}

// WarnNoQuorum implements health.Source. It logs that no lock can be acquired.
func (c *Client) WarnNoQuorum(h *locktype.Health) {
	c.Manager.Log.Warn("nothing can be locked", "health", h.String())
}

// OnQuorum implements health.Source. It does nothing on a client.
func (c *Client) OnQuorum() {}
