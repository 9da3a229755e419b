package quorumlock

import (
	"cmp"
	"fmt"
)

// addStatus fills in the health, the leaders and the link.
func (u *uplink) addStatus(s *Status) {
	s.Health, s.Groups = u.poll(), make([]GroupStatus, len(u.n.allGroups()))
	for i := range s.Groups {
		s.Groups[i].Leader, s.Groups[i].Term = u.leader(i)
	}
	s.Client, s.Link = true, u.behind()
}

// addStats fills in the counters of the link. The first call starts the counting.
func (u *uplink) addStats(s *Stats) {
	u.metered.On.Store(true)
	s.LinkReceived, s.LinkSent = u.metered.Received.Load(), u.metered.Sent.Load()
	if u.linked() {
		s.Links = 1
	}
}

// poll implements health.Source. A client does not know the voters.
func (u *uplink) poll() Health {
	n := u.n
	silence, now := n.silence(), n.clk.Now().Round(0)
	h := assess(nil, n.ready(), silence >= n.patience(), now.Add(-silence), now)
	switch err := n.err(); {
	case err != nil:
		h.Level, h.Summary = HealthFailed, err.Error()
	case h.Level == HealthOK:
		h.Summary = fmt.Sprintf("locks through replica %d", u.behind())
	default:
		h.Summary = cmp.Or(n.missing(), "no replica answers this client")
	}
	return h
}

// warnNoMajority implements health.Source.
func (u *uplink) warnNoMajority(h *Health) {
	u.n.log.Warn("nothing can be locked", "health", h.String())
}

// available implements health.Source. A client has nothing to add.
func (u *uplink) available() {}

// miss notes what the client is told of who is missing, or "".
func (u *uplink) miss(missing string) {
	var outage *NoQuorumError
	if missing != "" {
		outage = &NoQuorumError{Health: Health{Level: HealthNoMajority, Summary: missing}}
	}
	u.n.setOutage(outage)
}
