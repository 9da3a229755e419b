package rules

import (
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// An Erasure is the result of an instance's attempt to erase its records for a founding.
type Erasure struct {
	OwnIsErased      bool // the record in the instance's directory
	OrphansAreErased bool // its records in the temporary directories that this process has not taken over

	// These fields say what the own record may still have.
	Replica          *record.Replica
	HasFormerListing bool
}

// DecideErasure applies rule 4 to the records. It decides whether the instance may send its acceptance, or count its own
// acceptance as the founder. It permits that only if no later process can resume the replica that the instance has given up.
func DecideErasure(s *state.State, now state.Time, e Erasure) Verdict {
	// With StaysListed, a record is a proof by itself, after a gap of any length.
	allAreErased := e.OwnIsErased && e.OrphansAreErased
	ownMayBeProof := !e.OwnIsErased && e.HasFormerListing
	if (s.StaysListed && !allAreErased) || ownMayBeProof {
		return Verdict{Unmet: UnreadIsErased}
	}
	if e.OwnIsErased || e.Replica == nil {
		return permit()
	}

	// An answer from long after the record names every witness of that record, so the witnesses accept too.
	askedAt := now.Lease - (now.Uptime - s.List.AskedAt) // on the lease clock
	if askedAt-e.Replica.LeaseClock < timing.WitnessesListed {
		return Verdict{Unmet: AcceptingErases}
	}
	return permit()
}
