package rules

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// RecordContents says what a later process may find in the record of the instance's directory.
type RecordContents struct {
	HasReplica       bool
	HasFormerListing bool          // a former process with StaysListed has recorded that replica
	WrittenAt        time.Duration // the record is from this uptime, or from earlier
}

// ContentsOfFormerRecord describes r, which the process has found at the given uptime. r is nil if there is no record.
// The owner of r does not matter: a later process may have that owner again, and take r over.
func ContentsOfFormerRecord(r *record.Record, boot string, foundAt time.Duration) RecordContents {
	if r == nil || r.Replica == nil {
		return RecordContents{}
	}
	if hasRebooted := boot != "" && r.Owner.Boot != boot; hasRebooted {
		return RecordContents{}
	}
	return RecordContents{HasReplica: true, HasFormerListing: r.Listing != nil, WrittenAt: foundAt}
}

// ContentsOfUnreadableRecord assumes the worst of a record that the process has failed to read.
func ContentsOfUnreadableRecord() RecordContents {
	return RecordContents{HasReplica: true, HasFormerListing: true}
}

// MustEraseOrphan reports whether a restart of the process of owner could resume the replica of r. r is from a temporary
// directory, and may be nil.
func MustEraseOrphan(r *record.Record, owner record.Owner, netNamespace uint64) bool {
	if r == nil || r.Replica == nil {
		return false
	}
	// A pod may have several addresses. Only a listing names the pod.
	hasSameNamespace := r.Listing != nil && r.Listing.NetNamespace == netNamespace
	isSamePod := hasSameNamespace && r.Owner.Cluster == owner.Cluster && r.Owner.Port() == owner.Port()
	return isSamePod || r.Owner.Address == owner.Address
}

// An Erasure is the result of an instance's attempt to erase its records for a founding.
type Erasure struct {
	AskedAt time.Duration // the uptime at which the instance requested the answer by which it has agreed

	OwnIsErased      bool           // the record in the instance's directory
	Own              RecordContents // what that record may have, unless it is erased
	OrphansAreErased bool           // its records in the temporary directories that this process has not taken over
}

// DecideErasure applies rule 4 to the records. It decides whether the instance may send its acceptance, or count its own
// acceptance as the founder. It permits that only if no later process can resume the replica that the instance has given up.
func DecideErasure(s *state.State, e Erasure) Verdict {
	// With StaysListed, a record is a proof by itself, after a gap of any length.
	allAreErased := e.OwnIsErased && e.OrphansAreErased
	ownMayBeProof := !e.OwnIsErased && e.Own.HasFormerListing
	if (s.StaysListed && !allAreErased) || ownMayBeProof {
		return Verdict{Unmet: UnreadIsErased}
	}

	// An answer from long after a record names every witness of that record, so the witnesses accept too.
	// The uptime may stand still in a suspension, which only makes this difference smaller than the real one.
	mayLackWitness := func(writtenAt time.Duration) bool { return e.AskedAt-writtenAt < timing.WitnessesListed }
	ownNeedsWait := !e.OwnIsErased && e.Own.HasReplica && mayLackWitness(e.Own.WrittenAt)
	orphanNeedsWait := !e.OrphansAreErased && mayLackWitness(s.AddressSince()) // its process had the address before
	if ownNeedsWait || orphanNeedsWait {
		return Verdict{Unmet: AcceptingErases}
	}
	return permit()
}
