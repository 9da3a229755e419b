package node

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Overrides replace the dependencies of a node: clocks, randomness, the engine, the network and the disk. Tests set
// them. A field that is zero keeps its production default.
type Overrides struct {
	Clock           clock.Clock          // drives the node's timers
	LeaseClock      proc.LeaseClock      // measures how long the node may use its locks without a renewal
	Jitter          *proc.Jitter         // randomizes delays
	SchedulingDelay func() time.Duration // replaces the measured scheduling delay

	MaxLevel        byte          // the highest feature level (log format version) that the node supports
	FloorLevel      byte          // see proc.Config.FloorLevel
	SnapshotEntries uint64        // the number of log entries between two snapshots
	Grace           time.Duration // how long a new cluster grants no locks, in case it replaces one whose leases still run
	TokenLag        time.Duration // see proc.Config.TokenLag
	StoredID        uint64        // replaces the automatically assigned replica ID that the data directory stores

	GateEntry func(level byte, entry []byte) []byte // see proc.Config.GateEntry

	Discovery proc.DiscoveryTimes
	Warned    Warned

	OpenEngine Opener           // starts the Raft engine
	Platform   replica.Platform // the engine's network and disk
}

// Warned records the warnings that app.FromEnv has logged, so that Open does not repeat them.
type Warned struct {
	ClusterOfOne bool
}

// An OptionsAccess reaches the unexported parts of quorumlock.Options, which this package cannot import.
type OptionsAccess[Options any] struct {
	Overrides    func(*Options) *Overrides
	ClientConfig func(Options) Config // with the defaults filled in
}

// RootOptions is the OptionsAccess[quorumlock.Options]. The root sets it, and only package door reads it.
var RootOptions any
