package proc

import "log/slog"

// InfoIf returns the level Info for an event that an operator cares about. It returns Debug for an intermediate step, or
// for an event that another record already reports.
func InfoIf(isNews bool) slog.Level {
	if isNews {
		return slog.LevelInfo
	}
	return slog.LevelDebug
}
