package raft

import "time"

// Delays are the latencies that a replica measures locally and reports to its peers, as JSON. They are only hints: they
// influence which replica gets a Duty, and never whether a lock is granted. The JSON keys are fixed for compatibility
// with other releases.
type Delays struct {
	Scheduling         time.Duration `json:"scheduling,omitempty"` // how long a goroutine waits for a processor
	Sync               time.Duration `json:"sync,omitempty"`       // how long a write to the log takes
	Stall              time.Duration `json:"stall,omitempty"`      // duration so far of a write that seems to hang
	ReadStall          time.Duration `json:"read_stall,omitempty"` // how long read barriers have been failing on a CPU-starved replica; otherwise 0
	CoolingDown        bool          `json:"resting,omitempty"`    // the replica declines new duties: it recently handed one off, or a peer refuses it
	PreviouslySlowedBy Duty          `json:"relieved,omitempty"`   // duties that made this replica slow: it recovered when it handed them off
}

// Total returns the latency that the replica adds to one round of log replication.
func (d Delays) Total() time.Duration { return d.Scheduling + d.Sync }

// A Duty is a bit set of roles that one replica performs for the whole cluster.
type Duty uint8

// The duties: leading a Raft group, and owning slots (shards) of the fast tier, whose locks live in one replica's
// memory instead of the Raft log.
const (
	DutyLeader Duty = 1 << iota
	DutySlots
)

// A DelayReport is a replica's most recently reported Delays, with the age of the report.
type DelayReport struct {
	Delays
	Age time.Duration `json:"age"`
}

// GoroutineWakeupsPerRead is the maximum number of times that a replica waits for a CPU during one Engine.Barrier.
// Timeouts allow for that many scheduling delays.
const GoroutineWakeupsPerRead = 6

// GoroutineWakeupsPerHandshake is the number of times that a replica waits for a CPU while it dials a peer and shakes
// hands.
const GoroutineWakeupsPerHandshake = 8
