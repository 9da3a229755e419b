package state

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// Observed is what an instance has learned from the summaries of successive leaders.
type Observed struct {
	Summary *report.Summary // the latest of the cluster that the instance follows, or nil
	source  uint64          // the replica that made it

	// The sums of the counters of GroupStatus, by group. They only grow, whereas each replica counts from its own start.
	Grants, Queued [limits.MaxGroups]uint64

	Token   fencing.Token   // the highest in any summary
	TokenOf *report.Cluster // that granted it
	tokenAt time.Duration   // the uptime at which it was last reported
}

// Record takes in the summary of a replica of c, if it has one.
func (o *Observed) Record(c *report.Cluster, r *report.ReplicaState, now time.Duration) {
	s := r.Summary
	if s == nil || len(s.Groups) > limits.MaxGroups {
		return
	}
	for i, g := range s.Groups {
		if before := o.Summary; before != nil && o.source == r.ID && i < len(before.Groups) {
			o.Grants[i] += g.Grants - min(before.Groups[i].Grants, g.Grants)
			o.Queued[i] += g.Queued - min(before.Groups[i].Queued, g.Queued)
		}
		if g.Token >= o.Token {
			o.Token = g.Token
			o.TokenOf = c
			o.tokenAt = now
		}
	}
	o.Summary = s
	o.source = r.ID
}

// Level returns the cluster's feature level, or 0 if it is unknown.
func (o *Observed) Level() byte {
	if o.Summary == nil {
		return 0
	}
	return o.Summary.Level
}

// TokenBound returns a token above those granted since the last summary, since tokens grow by at most one per
// microsecond. It needs no wall clock.
func (o *Observed) TokenBound(now time.Duration) fencing.Token {
	if o.Token.IsZero() {
		return 0
	}
	return o.Token + fencing.Token((now - o.tokenAt).Microseconds())
}
