package proc

import (
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"
)

// A Config holds the options that all components of a node share. It is immutable.
type Config struct {
	// ReplicaID identifies this process in the cluster. It is 0 for a replica that starts with an empty directory and
	// learns its ID later (see Env.ReplicaID). For a client (a process without a replica), it is the first client
	// number that the cluster assigned. It is not updated if the client later gets a new number.
	ReplicaID uint64

	Cluster, Owner  string // the cluster's name, and the label that shows this process as the owner of its locks
	SessionTTL      time.Duration
	ElectionTimeout time.Duration
	MaxLevel        byte // the highest feature level (version of the log format) that this process supports
	FloorLevel      byte // the feature level to which this process raises a group as it boots

	// GateEntry is nil in production. It returns what a replica proposes in place of an entry to a group at a feature
	// level, or nil for nothing. Tests use it to write the log of an earlier release.
	GateEntry func(level byte, entry []byte) []byte

	// TokenLag is subtracted from the wall clock before it is converted to a fencing token. It is zero in production.
	TokenLag time.Duration

	Discovery     DiscoveryTimes
	NameOfReplica func(id uint64) string // names the instance that hosts a replica, if that is known; nil without Discover

	Log        *slog.Logger
	Clock      clock.Clock
	LeaseClock LeaseClock
	Jitter     *Jitter // source of random delays

	Scheduling *SchedulingMeter // measures how long goroutines wait for a CPU; created by New if nil
}

// A LeaseClock measures the local lease, the time for which a lock holder may assume that its session is alive. Only
// differences between readings are meaningful. The clock must keep running while the machine is suspended.
type LeaseClock func() time.Duration
