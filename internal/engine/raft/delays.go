package raft

import "time"

// Delays are what a replica tells the others of its own speed. They are hints: they decide who is asked to do something,
// and never what is granted. Their JSON is sent between replicas.
type Delays struct {
	Scheduling time.Duration `json:"scheduling,omitempty"` // how long a goroutine waits for a processor
	Sync       time.Duration `json:"sync,omitempty"`       // how long a write to the log takes
	Stall      time.Duration `json:"stall,omitempty"`      // how long a write that seems to hang has lasted
	ReadStall  time.Duration `json:"read_stall,omitempty"` // for how long a starved replica has served no read
	Resting    bool          `json:"resting,omitempty"`    // it has handed a duty over of late, and wants none back yet
	RelievedOf Duty          `json:"relieved,omitempty"`   // duties whose hand-over made it fast: they were what slowed it
}

// Total is what the replica adds to a round of the log.
func (d Delays) Total() time.Duration { return d.Scheduling + d.Sync }

// A Duty is a set of things that one replica does for all.
type Duty uint8

// The duties.
const (
	DutyLeader Duty = 1 << iota
	DutySlots
)

// A DelayReport is what a replica has said of its Delays.
type DelayReport struct {
	Delays
	Age time.Duration `json:"age"`
}

// ReadWaits is how often a replica waits for a processor during one Barrier, at most.
const ReadWaits = 6

// GreetWaits is how often a replica waits for a processor while it connects to another and greets it.
const GreetWaits = 8
