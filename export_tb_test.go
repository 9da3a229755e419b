package quorumlock

import (
	"fmt"
	"strings"
)

// miscounted tells in which quota more or less is counted than there is: the claims of
// all sessions of the node, those that the cluster has still to end too.
func (n *Node) miscounted() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.quotas == nil {
		return ""
	}
	for i := range n.quotas.rules {
		r := &n.quotas.rules[i]
		all, own := usage{}, map[*Session]usage{}
		for _, g := range n.groups {
			for _, p := range g.sessions {
				sum := own[p.Session]
				for h := range p.claims.all() {
					if h.state() == claimReleasing && h.rule == 0 && len(h.names()) == 1 {
						continue // a lock that lay idle counts until it is given back, and not until it is free
					}
					k := 0
					for _, name := range h.names() {
						if strings.HasPrefix(name, r.Prefix) {
							k++
						}
					}
					sum.claims, all.claims = sum.claims+k, all.claims+k
					if h.wait && !h.granted() {
						sum.waiters, all.waiters = sum.waiters+k, all.waiters+k
					}
				}
				own[p.Session] = sum
			}
		}
		if !r.PerSession {
			if wrong := r.differs(all, n.quotas.shared[r.slot]); wrong != "" {
				return wrong
			}
			continue
		}
		for s, sum := range own {
			if wrong := r.differs(sum, s.quota[r.slot]); wrong != "" {
				return fmt.Sprintf("session %s: %s", s.id, wrong)
			}
		}
	}
	return ""
}

func (r *quotaRule) differs(want, got usage) string {
	if got.tokens, got.credit = nil, 0; got != want {
		return fmt.Sprintf("quota for %s: counted %+v, there are %+v", r.covers(), got, want)
	}
	if r.Holds > 0 && got.claims > r.Holds || r.Waiters > 0 && got.waiters > r.Waiters {
		return fmt.Sprintf("quota for %s: %+v are too many", r.covers(), got)
	}
	return ""
}
