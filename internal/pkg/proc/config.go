package proc

import (
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"
)

// A Config is what all roles of a node know of its options. It never changes.
type Config struct {
	ReplicaID       uint64 // or the number that a client was given first; 0 for an empty directory: see Env.ReplicaID
	Cluster, Owner  string
	SessionTTL      time.Duration
	ElectionTimeout time.Duration
	MaxLevel        byte // the highest feature level that this process supports

	Log    *slog.Logger
	Clock  clock.Clock
	Trust  TrustClock
	Jitter *Jitter

	Scheduling *SchedulingMeter // New makes one if it is nil
}

// A TrustClock is the clock for a holder's own lease: only differences count, and it must
// go on while the machine is suspended.
type TrustClock func() time.Duration
