package state

import "github.com/quorumlock/quorumlock/internal/discovery/timing"

// CrashesInARow returns how many processes in a row have ended on the instance's directory without Shutdown. The count
// starts again once a process has run twice as long as its predecessor, within the bounds of package timing.
func (s *State) CrashesInARow(now Time) int {
	recoveredAt := min(max(2*s.FormerUptime, timing.ProvenAge), timing.CrashMemory)
	if now.Uptime >= recoveredAt {
		return 0
	}
	return s.Crashes
}

// RecentCrashes is like CrashesInARow, but returns 0 after the first minute of the process. So the instance then ranks
// above an instance that has just crashed.
func (s *State) RecentCrashes(now Time) int {
	if now.Uptime >= timing.ProvenAge {
		return 0
	}
	return s.Crashes
}

// IsInCrashLoop reports whether the process is likely to crash. A single crash may have had an outside cause.
func (s *State) IsInCrashLoop(now Time) bool { return s.CrashesInARow(now) > 1 }
