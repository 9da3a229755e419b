package client

import (
	"cmp"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/locktype"
)

// AddStatus fills in the health, the leaders and the link.
func (u *Client) AddStatus(s *locktype.Status) {
	s.Health, s.Groups = u.Poll(), make([]locktype.GroupStatus, len(u.Manager.Groups()))
	for i := range s.Groups {
		s.Groups[i].Leader, s.Groups[i].Term = u.Leader(i)
	}
	s.Client, s.Link = true, u.behind()
}

// AddStats fills in the counters of the link. The first call starts the counting.
func (u *Client) AddStats(s *locktype.Stats) {
	u.metered.On.Store(true)
	s.LinkReceived, s.LinkSent = u.metered.Received.Load(), u.metered.Sent.Load()
	if u.Linked() {
		s.Links = 1
	}
}

// Poll implements health.Source. A client does not know the voters.
func (u *Client) Poll() locktype.Health {
	hr := u.Manager
	silence, now := hr.Silence(), hr.Clock.Now().Round(0)
	h := health.Assess(nil, hr.IsReady(), silence >= hr.LossTimeout(), now.Add(-silence), now)
	switch err := hr.Err(); {
	case err != nil:
		h.Level, h.Summary = locktype.HealthFailed, err.Error()
	case h.Level == locktype.HealthOK:
		h.Summary = fmt.Sprintf("connected to replica %d", u.behind())
	default:
		h.Summary = cmp.Or(hr.Outage(), "no replica answers this client")
	}
	return h
}

// WarnNoQuorum implements health.Source.
func (u *Client) WarnNoQuorum(h *locktype.Health) {
	u.Manager.Log.Warn("nothing can be locked", "health", h.String())
}

// Available implements health.Source. A client has nothing to add.
func (u *Client) Available() {}
