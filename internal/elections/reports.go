// Package elections holds the statistics and warnings that election.Run and election.Spread add to a node.
package elections

import (
	"errors"

	"github.com/quorumlock/quorumlock/internal/pkg/namedstats"
	"github.com/quorumlock/quorumlock/locktype"
)

// Reports holds what the elections and spreads of one process tell its operator. The zero value is empty.
type Reports struct {
	// The sources of locktype.Stats.Elections and Spreads.
	Elections namedstats.Table[locktype.ElectionStats]
	Spreads   namedstats.Table[locktype.SpreadStats]

	failures     electionFailures
	warnings     addedWarnings
	rolloutHolds addedWarnings // the reasons why a rolling update must wait for this process
}

// Warnings returns the warnings for the Status of the node.
func (r *Reports) Warnings() []string { return append(r.failures.list(), r.warnings.list()...) }

// HoldRollout makes CheckRollout fail with a reason, until resume is called.
func (r *Reports) HoldRollout(reason string) (resume func()) { return r.rolloutHolds.add(reason) }

// CheckRollout says why a rolling update must not go on, although the node can lock. It returns nil otherwise.
func (r *Reports) CheckRollout() error {
	if reasons := r.rolloutHolds.list(); len(reasons) > 0 {
		return errors.New(reasons[0])
	}
	return nil
}
