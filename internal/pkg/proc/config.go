package proc

import (
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"
)

// A Config holds the options that all components of a node share. It is immutable.
type Config struct {
	ReplicaID       uint64 // for a client (a process without a replica), its first ID; 0 for a replica with an empty directory (see Env.ReplicaID)
	Cluster, Owner  string // the cluster's name, and this process's display name
	SessionTTL      time.Duration
	ElectionTimeout time.Duration
	MaxLevel        byte // the highest feature level (version of the log format) that this process supports

	Log        *slog.Logger
	Clock      clock.Clock
	LeaseClock LeaseClock
	Jitter     *Jitter // source of random delays

	Scheduling *SchedulingMeter // measures the wait for a processor; created by New if nil
}

// A LeaseClock measures the local lease, the time for which a lock holder may assume that its session is alive. Only
// differences between readings are meaningful. The clock must keep running while the machine is suspended.
type LeaseClock func() time.Duration
