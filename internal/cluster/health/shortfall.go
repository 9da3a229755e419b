package health

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Shortfall says that a cluster has fewer voters than its listed instances allow. It is immutable.
type Shortfall struct {
	Wanted int // the number of voters that the instances allow
	Since  time.Time
	Reason string // a Message that names the instances
}

// AppliesTo reports whether so many voters are too few. They may have changed since the leader's report. s may be nil.
func (s *Shortfall) AppliesTo(voters int) bool { return s != nil && voters < s.Wanted }

// Describe returns the reason, with the numbers of voters.
func (s *Shortfall) Describe(voters int) string {
	m := Parse(s.Reason)
	return Message{
		Problem: fmt.Sprintf("%s; the cluster should have %d voters, and has %d", printable.Escape(m.Problem), s.Wanted, voters),
		Step:    printable.Escape(m.Step),
		Details: printable.Escape(m.Details),
	}.String()
}

// addShortfall lowers the level of a report that is otherwise ok. Any other level has a more urgent cause. s may be nil.
func (r *Report) addShortfall(s *Shortfall) {
	knowsVoters := r.Voters > 0
	if !knowsVoters || !s.AppliesTo(r.Voters) {
		return
	}
	r.WantedVoters = s.Wanted
	if r.Level == locktype.HealthOK {
		r.set(locktype.HealthDegraded, TooFewVoters, s.Describe(r.Voters))
		r.Since = s.Since
	}
}
