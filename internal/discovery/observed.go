package discovery

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// observed is what an instance has learned from the summaries of successive leaders.
type observed struct {
	summary *report.Summary // the latest of the cluster that the instance follows, or nil
	source  uint64          // the replica that made it

	// The sums of the counters of GroupStatus, by group. They only grow, whereas each replica counts from its own start.
	grants, queued [limits.MaxGroups]uint64

	token   fencing.Token   // the highest in any summary
	tokenOf *report.Cluster // that granted it
	tokenAt time.Duration   // the uptime at which it was last reported
}

// record takes in the summary of a replica of c, if it has one.
func (o *observed) record(c *report.Cluster, r *report.ReplicaState, now time.Duration) {
	s := r.Summary
	if s == nil || len(s.Groups) > limits.MaxGroups {
		return
	}
	for i, g := range s.Groups {
		if before := o.summary; before != nil && o.source == r.ID && i < len(before.Groups) {
			o.grants[i] += g.Grants - min(before.Groups[i].Grants, g.Grants)
			o.queued[i] += g.Queued - min(before.Groups[i].Queued, g.Queued)
		}
		if g.Token >= o.token {
			o.token = g.Token
			o.tokenOf = c
			o.tokenAt = now
		}
	}
	o.summary = s
	o.source = r.ID
}

// level returns the cluster's feature level, or 0 if it is unknown.
func (o *observed) level() byte {
	if o.summary == nil {
		return 0
	}
	return o.summary.Level
}

// tokenBound returns a token above those granted since the last summary, since tokens grow by at most one per
// microsecond. It needs no wall clock.
func (o *observed) tokenBound(now time.Duration) fencing.Token {
	if o.token.IsZero() {
		return 0
	}
	return o.token + fencing.Token((now - o.tokenAt).Microseconds())
}
