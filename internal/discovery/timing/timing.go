// Package timing has the durations of discovery, each with what it derives from.
//
// The constants describe the world outside the process, such as DNS caches and disks. [Times] has the durations that
// follow the election timeout.
//
// A duration that is marked "Safety" is part of the argument in docs/design/discovery.md. Instances of other releases
// rely on it, so it must not change.
package timing

import "time"

// The discovery list.
const (
	// MaxAnswerAge is how long an answer of Discover may be out of date. Kubernetes caches DNS records for this long. Safety.
	MaxAnswerAge = 30 * time.Second
	// SampleTime is how long it takes to tell samples from cached answers. An address must be missing one MaxAnswerAge after
	// it was named, and be named again after a second one. The third is a margin.
	SampleTime = 3 * MaxAnswerAge
	// ListMemory is how long an address is remembered after it has left the list. It covers five lookups of a steady instance.
	ListMemory = 10 * time.Second
	// OutageMemory replaces ListMemory while no cluster runs, for the addresses that do not respond. A crashed pod has
	// restarted by then.
	OutageMemory = 2 * maxRestartDelay
)

// Processes and their machines.
const (
	// maxRestartDelay is the longest time for which Kubernetes delays the restart of a container in a crash loop.
	maxRestartDelay = 5 * time.Minute
	// ProvenAge is the age from which an instance is proven, however old the other instances are. A bad version mostly
	// crashes sooner.
	ProvenAge = time.Minute
	// ClockTolerance is how far two wall clocks may differ and still agree. It is well below the shortest grace period.
	ClockTolerance = 2 * time.Second
)

// The directory.
const (
	// RecordInterval is the longest time between two records. It is well below Times.ShortGap, which it uses up.
	RecordInterval = time.Second
	// RecordPause is the shortest time between two records. It turns a burst of changes into one write.
	RecordPause = RecordInterval / 50
	// MaxRecordLag is how long a replica may have run after its last record. A later change has put a file back. Safety.
	MaxRecordLag = 3 * RecordInterval
	// WitnessesListed is the time after a record from which an answer names every witness of that record. A witness has
	// started before the record, so that takes one MaxAnswerAge. The second is a margin. Safety.
	WitnessesListed = 2 * MaxAnswerAge
	// OrphanLifetime is how long the temporary directory of a killed process is kept for its restart.
	OrphanLifetime = 3 * maxRestartDelay
	// NewDirectoryAge is how long a temporary directory without a record is kept. Its process may be about to lock it.
	NewDirectoryAge = time.Minute
)

// Shutdown, in the last second that its caller allows.
const (
	// HurryDelay leaves a new instance the time to catch up, and the leader the time to act before Shutdown gives up.
	HurryDelay = 250 * time.Millisecond
	// CloseGrace bounds how long Shutdown waits for Close after its context has ended. Close takes a few milliseconds unless
	// the disk is stalled.
	CloseGrace = 200 * time.Millisecond
)

// The log.
const (
	// LastInstanceAllowance is how long the last instance of a larger cluster may run before it warns of a cluster of one.
	// When a deployment stops, one instance is always the last, and Kubernetes by default kills it within half this time.
	LastInstanceAllowance = time.Minute
	// MaxLogRepeat is the longest time between two lines about the same wait, so that a recent part of the log has one.
	MaxLogRepeat = 10 * time.Minute
)
