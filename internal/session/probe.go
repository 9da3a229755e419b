package session

import "github.com/quorumlock/quorumlock/internal/session/quota"

// This file is used only by the harnesses of internal/testing/simtest, at the end of a test.

// CheckQuotasForTest returns a description of a quota that is miscounted or exceeded, or "" if there is none. It
// recounts the usage from the lock requests of all sessions, including sessions that the cluster has yet to end.
func CheckQuotasForTest(m *Manager) string {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	var all []quota.LiveSession
	for _, s := range m.sessions {
		live := quota.LiveSession{ID: s.id, Account: s.quota}
		s.forEachGroupLocked(func(gs *groupSession) {
			for req := range gs.requests.all() {
				// Skip the placeholder for an idle lock that has left this process's cache. It stops counting at once,
				// before the cluster frees it. Such a request is releasing, has one name, and has had its quotaRule
				// cleared.
				if req.state() != requestReleasing || req.quotaRule != 0 || len(req.names()) > 1 {
					live.Names = append(live.Names, req.names()...)
					if req.mayWait && !req.wasGranted() {
						live.Waiting = append(live.Waiting, req.names()...)
					}
				}
			}
		})
		all = append(all, live)
	}
	return quota.RecountForTest(m.quotas, all)
}
