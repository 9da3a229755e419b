package testcluster

import (
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// SessionTTL outlasts testenv.Patience: no session expires on a busy machine, and a lock that was wrongly kept does
// not come free while a test waits for it.
const SessionTTL = time.Hour

// SnapshotEvery has a snapshot made after so many entries.
func SnapshotEvery(entries uint64) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) { probe.Tune(o, probe.Level(*o), entries) }
}

// ignoreLoad keeps the load of the machine from causing a warning or a hand-over.
func ignoreLoad(o *quorumlock.Options) {
	probe.InstallSchedulingDelay(o, func() time.Duration { return 0 })
}
