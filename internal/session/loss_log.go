package session

import "log/slog"

// levelOfLoss returns the level of the records about the loss of s or its locks. The fast tier logs the loss of a slot
// itself, so the session that holds the slot stays quiet.
func (s *Session) levelOfLoss() slog.Level {
	if s.closesLast {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}

// logEndByClusterLocked logs that the cluster has expired or revoked a session that this process still used.
func (s *Session) logEndByClusterLocked(cause error) {
	if m := s.manager; s.state == sessionOpen && !isCleanEnd(cause) {
		m.Log.Log(m.Ctx, s.levelOfLoss(), "session lost: the cluster has ended it", "session", s.id.String(), "err", cause)
	}
}

// logLossLocked logs the loss of a single lock. A session that ends may have any number of locks, and gets one record.
func (lr *lockRequest) logLossLocked(cause error) {
	if s := lr.session; s.state == sessionOpen {
		s.manager.Log.Log(s.manager.Ctx, s.levelOfLoss(), "lock lost", "lock", lr.name, "token", lr.token, "err", cause)
	}
}
