package status

import (
	"cmp"
	"log/slog"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// The warnings of an instance that gives up its locks.
const (
	LostQuorum      = "a new cluster replaces the one that has lost its quorum: giving up its locks"
	ReplacedCluster = "another cluster has replaced this instance's: giving up its locks"
)

// NotResuming is logged when the replica of the former process is discarded.
const NotResuming = "not resuming the replica of the former process"

// LogLoss logs what the instance is about to give up for another cluster. The warning is for an instance that may
// hold locks.
func (v *View) LogLoss(now state.Time, warning string, args ...any) {
	switch v.State.Phase() {
	case state.Established:
		v.Env.Log.Warn(warning, args...)
	case state.Resuming:
		why := cmp.Or(v.Explain.Resumption(rules.DecideResumption(v.State, now)), "the instances have agreed on a new cluster")
		v.LogNotResuming(why, v.State.Crashes == 0 /* wasShutDown */)
	}
}

// LogJoining logs that this instance follows the cluster of the instance at address.
func (v *View) LogJoining(address string) {
	v.Env.Log.Info("joining a cluster", "instance", v.Names.Of(address))
}

// LogNotResuming logs that the replica of the former process is discarded. That can cost the cluster its quorum, unless the
// former process was shut down: the last instance to stop always leaves its replica behind.
func (v *View) LogNotResuming(why string, wasShutDown bool) {
	level := slog.LevelWarn
	if wasShutDown {
		level = slog.LevelInfo
	}
	v.Env.Log.Log(v.Env.Ctx, level, NotResuming, "why", why)
}
