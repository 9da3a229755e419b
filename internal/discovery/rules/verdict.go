package rules

import "github.com/quorumlock/quorumlock/internal/discovery/report"

// A Verdict is a rule's answer to whether an instance may take a step. The zero value forbids the step, and only this
// package can make a verdict that permits it.
type Verdict struct {
	permits bool

	// Unmet is the first condition that the step fails. It is "" if the verdict permits the step.
	Unmet Reason

	// The other fields are only for the text of the verdict. The comment of each Reason says which fields it sets.
	Addresses          []string
	Report             *report.Report
	Cause              *Verdict
	Responding, Voters int
}

// Permits reports whether the instance may take the step.
func (v Verdict) Permits() bool { return v.permits }

func permit() Verdict { return Verdict{permits: true} }

// A Reason is a condition for a step. A value in snake case is the name of a rule in the Spin models.
type Reason string

// The conditions for a new cluster. They are rules 1 to 3 of docs/design/discovery.md, and the rules of founding.pml.
const (
	// AllAnswer demands a current report from each listed address. Addresses has the silent addresses.
	AllAnswer Reason = "all_answer"
	// ListsAgree demands the same list of each instance. Report has another list.
	ListsAgree Reason = "lists_agree"
	// AnswererIsListed demands that the list names each instance that responds. Report is from an unlisted instance.
	AnswererIsListed Reason = "answerer_is_listed"
	// RefuserIsListed is like AnswererIsListed, for a process with other credentials. Addresses has its address.
	RefuserIsListed Reason = "a process with other credentials is listed"
	// NoOlderRelease demands that no instance of an older release has responded lately, listed or not. Addresses has those that have.
	NoOlderRelease Reason = "no instance runs an older release"
	// EveryVoterCounts demands that each known member is listed, or proven to have ended. Addresses has the other members.
	EveryVoterCounts Reason = "every_voter_counts"
	// ReportsAreJudged demands that no other instance reports an obstacle. Report has an obstacle.
	ReportsAreJudged Reason = "reports_are_judged"
	// FounderAgrees demands that the founder has no obstacle either. Cause is its obstacle.
	FounderAgrees Reason = "the founder agrees"
	// ReportIsCompared demands that an instance has not changed since the report that the founder has judged.
	ReportIsCompared Reason = "report_is_compared"
	// AllAccept demands that each instance has accepted the proposal.
	AllAccept Reason = "all_accept"
	// FounderStillFollows demands that the founder has not given its proposal up.
	FounderStillFollows Reason = "founder_still_follows"
	// PromiseBinds, from resumption.pml, demands that the list hides no recent process. Addresses has those that it may hide.
	PromiseBinds Reason = "promise_binds"
)

// DroppedHaveStopped, from dropping.pml, is a further condition for a new cluster. It demands that each instance which has
// left the list has had the time to stop serving. Addresses has the instances that may still serve.
const DroppedHaveStopped Reason = "dropped_have_stopped"

// The conditions for an acceptance after the attempt to erase the records. They are part of rule 4, and rules of resumption.pml.
const (
	// AcceptingErases demands that no record is left by which a witness could let the replica resume.
	AcceptingErases Reason = "accepting_erases"
	// UnreadIsErased demands that no record is left that is a proof by StaysListed, whether or not this process has read it.
	UnreadIsErased Reason = "unread_is_erased"
)

// The conditions for reopening a replica. They are rule 5, and the rules of resumption.pml.
const (
	// BootIsSame demands a record from the present boot of the machine.
	BootIsSame Reason = "boot_is_same"
	// OwnerIsSame demands a record with the same address, Cluster and Groups.
	OwnerIsSame Reason = "the record has the same owner"
	// CopyIsRefused demands the very files that the former process has written.
	CopyIsRefused Reason = "copy_is_refused"
	// ClusterHasRun demands a record that has a replica. ReplicaToRecord returns one only in a cluster that has granted locks.
	ClusterHasRun Reason = "cluster_has_run"

	// NeverRunsTwice, from founding.pml, demands one of the three proofs. Cause says why StaysListed is no proof.
	NeverRunsTwice Reason = "never_runs_twice"

	// WitnessIsOlder demands a promise from an instance that has followed the cluster throughout the gap.
	WitnessIsOlder Reason = "witness_is_older"

	// RecordIsYoung demands a gap in which no new cluster can have ended its grace period.
	RecordIsYoung Reason = "record_is_young"
	// AllPromise demands a promise from each listed instance.
	AllPromise Reason = "all_promise"
	// NoOtherCluster demands that no listed instance knows another cluster. Report is from such an instance.
	NoOtherCluster Reason = "no_other_cluster"
	// MembersAreGone demands that no instance knows of a process that the list may hide.
	MembersAreGone Reason = "members_are_gone"

	// AllDeclare demands that this process has StaysListed.
	AllDeclare Reason = "all_declare"
	// SandboxIsSame demands that the kernel identifies the network namespace, so that a new namespace would be noticed.
	SandboxIsSame Reason = "sandbox_is_same"
	// SandboxIsOfReplica demands a listing that began before the replica stopped, in this network namespace.
	SandboxIsOfReplica Reason = "sandbox_is_of_replica"
	// ListedInCaches demands that every cache had the address when the replica stopped.
	ListedInCaches Reason = "listed_in_caches"
)

// The conditions that the models lack. They guard against a wrong list, or keep a step from costing locks.
const (
	FounderIsDue      Reason = "a founding falls to the instance"
	FounderCanHost    Reason = "the founder can host a replica"
	GroupsAgree       Reason = "all instances have the same Groups" // Report has other Groups
	VotersHadTime     Reason = "the voters have had time to elect"  // Responding of Voters still have time
	OthersHadTime     Reason = "the listed addresses have had time to respond"
	QuorumIsSilent    Reason = "no quorum was reported lately"
	NotLeaving        Reason = "the instance is not shutting down"
	NotProposing      Reason = "the instance is not proposing"
	NotPaused         Reason = "the process was not paused"
	ListNamesInstance Reason = "the list names the instance"
	ListIsNoSample    Reason = "the list is no sample"
	ListHasSettled    Reason = "the list has settled"
	IsResuming        Reason = "there is a replica to resume"
	NoListedRival     Reason = "no other listed cluster runs" // Report shows such a cluster
	FollowsInviter    Reason = "the invitation is for a member of the instance's cluster"
	NoBackupWaits     Reason = "no backup is to be restored"
)
