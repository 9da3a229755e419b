// Package timing has the durations of discovery, each with what it derives from.
//
// The constants describe the world outside the process, such as DNS caches and disks. [Times] has the durations that
// follow the election timeout.
//
// A duration that is marked "Safety" is part of a rule or a guard in the design of discovery. Instances of other
// releases rely on it, so it must not change.
package timing

import (
	"cmp"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// The discovery list.
const (
	// MaxAnswerAge is how long an answer of Discover may be out of date. Kubernetes caches DNS records for this long. Safety.
	MaxAnswerAge = 30 * time.Second
	// SampleTime is how long it takes to tell samples from cached answers. An address must be missing one MaxAnswerAge after
	// it was named, and be named again after a second one. The third is a margin.
	SampleTime = 3 * MaxAnswerAge
	// SteadyListPolls is how many times Times.SteadyPoll a steady instance waits between two calls of Discover.
	SteadyListPolls = 5
	// ListMemory is how long an address is remembered after it has left the list. By default, a steady instance
	// reads its list five times in that time.
	ListMemory = 10 * time.Second
	// ListsConverged is the time after a change of the list by which every instance of the deployment has the new list.
	ListsConverged = MaxAnswerAge + ListMemory
	// OutageMemory replaces ListMemory while no cluster runs, for the addresses that do not respond. A cluster may
	// still run at such an address. The value outlasts the delay of a crash loop.
	OutageMemory = 2 * maxRestartDelay
)

// Processes and their machines.
const (
	// maxRestartDelay is the longest time for which Kubernetes delays the restart of a container in a crash loop.
	maxRestartDelay = 5 * time.Minute
	// CrashMemory bounds how long an instance remembers its crashes. It forgets them once a process has run for between
	// ProvenAge and CrashMemory. Kubernetes resets the delay of a crash loop after the same time.
	CrashMemory = 2 * maxRestartDelay
	// ProvenAge is the age from which an instance is proven, however old the other instances are. A bad version mostly
	// crashes sooner.
	ProvenAge = time.Minute
	// ReportDelay is how far two reports may disagree on when one process was listed, since each takes time to arrive. A larger
	// difference counts as a restart, which can only delay a founding. It equals the default of Times.Response.
	ReportDelay = time.Second / 2
	// ClockTolerance is how far two wall clocks may differ and still agree. It is well below the shortest grace period.
	ClockTolerance = 2 * time.Second
)

// The directory.
const (
	// RecordInterval is the longest time between two records. It is well below Times.ShortGap, which it uses up.
	// Shutdown waits as long for the last record.
	RecordInterval = time.Second
	// RecordPause is the shortest time between two records. It turns a burst of changes into one write.
	RecordPause = RecordInterval / 50
	// ReopenMargin is how much longer than the former process a process must run before its last attempt to reopen a
	// replica. The former process ended up to one RecordInterval after its last record. The second is a margin.
	ReopenMargin = 2 * RecordInterval
	// MaxRecordLag is how long a replica may have run after its last record. A later change has put a file back. Safety.
	MaxRecordLag = 3 * RecordInterval
	// WitnessesListed is the time after a record from which an answer names every witness of that record. A witness was
	// listed before the record, so that takes one MaxAnswerAge. The second is a margin. Safety.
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

// Times has the durations that follow the election timeout. [Derive] says how.
type Times struct {
	// Unit is the election timeout, but at least a second outside locktest. A steady instance reports once in each Unit.
	Unit time.Duration

	// AnswerAge is MaxAnswerAge, except in locktest, whose list has no cache. Safety.
	AnswerAge time.Duration
	// ShortGap is a time in which no new cluster grants anything: the shortest grace period, less a margin for drift. Safety.
	ShortGap time.Duration
	// MaxPause is how long a process may be paused and then go on serving. A new cluster is still in its grace period then,
	// and has a Unit to hear of the old cluster. Safety.
	MaxPause time.Duration
	// Confirmation is how long an answer that names a replica lets it serve beside a silent instance. It outlasts a brief
	// failure of the name server, and a slow call of Discover. Safety.
	Confirmation time.Duration
	// StopTime is how long a replica may serve after the list has dropped it. A cached answer may still name the replica,
	// which then serves for one Confirmation. The rest is a margin for drift. In locktest, whose list drops only the instances
	// that have ended, it is AnswerAge. Safety.
	StopTime time.Duration

	// Response is how long a running instance normally takes to respond. It ends no request.
	Response time.Duration
	// ReportDue is the time after which the next report of a steady instance is late.
	ReportDue time.Duration
	// Settle is how long the list must be unchanged, and no quorum reported, before a cluster is founded.
	Settle time.Duration
	// FirstLookup is the timeout of the first call of Discover. It grows while the calls take longer.
	FirstLookup time.Duration
	// Notice is how long instances take to read a new list and reach each other.
	Notice time.Duration
	// Unreachable is the silence after which an instance counts as unreachable, on a machine that is not overloaded.
	Unreachable time.Duration
	// Patience is how long the leader waits for a better choice of voters, and how long an idle contact is kept. By then, a
	// silent instance has counted as unreachable for a while. It is also the first timeout for a change of the members.
	Patience time.Duration
	// Stuck is how long to wait for something that should take a moment: for voters that all respond to elect a leader, for
	// the responses to a proposal, for the lookup of a name, and for a vote to be handed over. An instance assumes for as
	// long that its silent cluster may still be running.
	Stuck time.Duration
	// CrashPenalty is deducted from the uptime of a process that follows a crash, when the founder is chosen. It decides
	// between processes that have started within about one grace period.
	CrashPenalty time.Duration
	// ForcedMove is how long a voter stays at an unlisted address. It first waits for the caches, and then for a handover.
	ForcedMove time.Duration
	// RolloutWait is how long only silent addresses must block a founding before a probe passes. By then the list has dropped
	// the instances that had ended, and the leader of a running cluster has called this instance.
	RolloutWait time.Duration
	// MinHostBackoff and MaxHostBackoff bound how long an instance hosts no replica after one has failed. Each attempt uses up
	// a replica ID.
	MinHostBackoff, MaxHostBackoff time.Duration
	// MinLogRepeat is the shortest time between two lines about the same wait. A normal founding ends sooner.
	MinLogRepeat time.Duration

	// The intervals of the loops. A poll is the more frequent, the less it costs and the more urgently somebody waits for it.
	AlmostUnit   time.Duration // lets a loop act once in each Unit, although two rounds may be a little less apart
	SummaryAge   time.Duration // between two summaries of a leader, so that each report of a steady leader has a new summary
	ListPoll     time.Duration // between two calls of Discover, while instances wait for the list
	SteadyPoll   time.Duration // between two looks at whether the list is needed sooner; by default two of the engine's ticks
	Round        time.Duration // between two rounds of reports, or two attempts at a step or a call, while something changes
	ReplicaPoll  time.Duration // between two looks at the hosted replica
	HandoverPoll time.Duration // between two looks at the members during a handover, for which the leader needs a quorum
	CatchUpPoll  time.Duration // replaces ReplicaPoll while the leader waits for the replica to catch up
	MinPause     time.Duration // keeps reports that contradict each other from causing a busy loop
}

// Derive returns the durations of an instance.
func Derive(e *proc.Env) Times {
	unit := max(e.ElectionTimeout, cmp.Or(e.Discovery.Unit, time.Second))
	response := unit / 2
	notice := 5 * unit
	stuck := 30 * unit
	almostUnit := unit * 7 / 8
	unreachable := e.UnreachableTimeout()
	confirmation := max(MaxAnswerAge, 10*unit)
	return Times{
		Unit: unit,

		AnswerAge: cmp.Or(e.Discovery.AnswerAge, MaxAnswerAge),
		ShortGap:  e.Discovery.MinGrace() * 4 / 5,
		MaxPause:  e.MaxRemoteTTL() - unit,

		Confirmation: confirmation,
		StopTime:     cmp.Or(e.Discovery.AnswerAge, MaxAnswerAge+confirmation+notice),

		Response:       response,
		ReportDue:      unit + response,
		Settle:         2 * unit,
		FirstLookup:    4 * unit,
		Notice:         notice,
		Unreachable:    unreachable,
		Patience:       2 * unreachable,
		Stuck:          stuck,
		CrashPenalty:   10 * unit,
		ForcedMove:     MaxAnswerAge + stuck,
		RolloutWait:    MaxAnswerAge + notice,
		MinHostBackoff: 5 * unit,
		MaxHostBackoff: 300 * unit,
		MinLogRepeat:   5 * unreachable,

		AlmostUnit:   almostUnit,
		SummaryAge:   almostUnit / 2,
		ListPoll:     unit / 2,
		SteadyPoll:   unit * 2 / 5,
		Round:        unit / 4,
		ReplicaPoll:  unit / 8,
		HandoverPoll: unit / 20,
		CatchUpPoll:  unit / 32,
		MinPause:     unit / 100,
	}
}
