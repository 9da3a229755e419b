package session

import "github.com/quorumlock/quorumlock/internal/session/quota"

// The harnesses of internal/testing/simtest call this at the end of a test. Nothing else does.

// ProbeMiscounted tells in which quota more or less is counted than there is: the claims of all sessions, those that the
// cluster has still to end too.
func ProbeMiscounted(hr *Manager) string {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	var all []quota.LiveSession
	for _, s := range hr.sessions {
		own := quota.LiveSession{ID: s.id, Account: s.quota}
		s.eachLocked(func(p *groupSession) {
			for c := range p.claims.all() {
				// A lock that lay idle counts until it is given back, and not until it is free.
				if c.state() != claimReleasing || c.rule != 0 || len(c.names()) > 1 {
					own.Names = append(own.Names, c.names()...)
					if c.wait && !c.granted() {
						own.Waiting = append(own.Waiting, c.names()...)
					}
				}
			}
		})
		all = append(all, own)
	}
	return quota.ProbeRecount(hr.quotas, all)
}
