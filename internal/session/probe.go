package session

import "github.com/quorumlock/quorumlock/internal/session/quota"

// This file is used only by the harnesses of internal/testing/simtest, at the end of a test.

// CheckQuotasForTest returns a description of a quota that is miscounted or exceeded, or "" if there is none. It
// recounts the usage from the lock requests of all sessions, including sessions that the cluster has yet to end.
func CheckQuotasForTest(m *Manager) string {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	var all []quota.ExpectedUsage
	for _, s := range m.sessions {
		expected := quota.ExpectedUsage{ID: s.id, Account: s.quota}
		s.forEachGroupLocked(func(gs *groupSession) {
			for req := range gs.requests.all() {
				// Count every request except one kind. This process may keep a lock cached after the application has
				// unlocked it. When the process later returns the lock to the cluster, a placeholder request waits for
				// the confirmation, and counts against no quota. A placeholder is in state requestReleasing, has no
				// quotaRule, and has one name.
				if req.state() != requestReleasing || req.quotaRule != 0 || len(req.names()) > 1 {
					expected.Names = append(expected.Names, req.names()...)
					if req.mayWait && !req.wasGranted() {
						expected.Waiting = append(expected.Waiting, req.names()...)
					}
				}
			}
		})
		all = append(all, expected)
	}
	return quota.RecountForTest(m.quotas, all)
}
