package session

import (
	"log/slog"
	"time"
)

// A lossLog limits the records of lost locks to one per second. Thousands of locks can reach their MaxHold together, and
// their records would crowd all others out of the log's queue.
type lossLog struct {
	next       time.Duration // the uptime at which the next record is allowed
	suppressed int           // since the last record
}

// levelOfLoss returns the level of the records about the loss of s. The fast tier logs the loss of a slot
// itself, so the session that holds the slot stays quiet.
func (s *Session) levelOfLoss() slog.Level {
	if s.closesLast || s.isInternal {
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
	s := lr.session
	if s.state != sessionOpen || s.levelOfLoss() == slog.LevelDebug {
		return
	}
	m := s.manager
	if m.Uptime() < m.lossLog.next {
		m.lossLog.suppressed++
		return
	}
	m.Log.Warn("lock lost", "lock", lr.name, "token", lr.token, "err", cause, "repeated", m.lossLog.suppressed)
	m.lossLog = lossLog{next: m.Uptime() + time.Second}
}
