package discovery

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Summary is the part of the leader's Status that the other instances show. It is immutable.
type Summary struct {
	ClusterID string                 `json:"cluster_id"`
	Level     byte                   `json:"level"`
	Health    locktype.Health        `json:"health"` // without the errors of its replicas
	Errors    map[uint64]string      `json:"errors,omitempty"`
	Groups    []locktype.GroupStatus `json:"groups"`
}

func Summarize(s locktype.Status) *Summary {
	sum := &Summary{ClusterID: s.ClusterID, Level: byte(s.Level), Health: s.Health, Errors: make(map[uint64]string), Groups: s.Groups}
	for i, r := range s.Health.Replicas {
		if r.Err != nil {
			sum.Errors[r.ID], sum.Health.Replicas[i].Err = r.Err.Error(), nil
		}
	}
	return sum
}

// HealthWithErrors returns a copy of the health, with its errors.
func (s *Summary) HealthWithErrors() locktype.Health {
	h := s.Health
	h.Summary, h.Replicas = peer.Printable(h.Summary), slices.Clone(h.Replicas)
	for i, r := range h.Replicas {
		if text, ok := s.Errors[r.ID]; ok {
			h.Replicas[i].Err = errors.New(peer.Printable(text))
		}
	}
	return h
}

// LowestToken returns the lowest counter of any group. It is zero if s is nil, or the grace period is not over.
func (s *Summary) LowestToken() fencing.Token {
	if s == nil || len(s.Groups) == 0 {
		return 0
	}
	return slices.MinFunc(s.Groups, func(a, b locktype.GroupStatus) int { return cmp.Compare(a.Token, b.Token) }).Token
}

// observed is what an instance has learned from the summaries of successive leaders.
type observed struct {
	summary *Summary // the latest of the cluster that the instance follows, or nil
	source  uint64   // the replica that made it

	// The sums of the counters of GroupStatus, by group. They only grow, whereas each replica counts from its own start.
	grants, queued [limits.MaxGroups]uint64

	token   fencing.Token // the highest in any summary
	tokenOf *Cluster      // that granted it
	tokenAt time.Duration // the uptime at which it was last reported
}

// record takes in the summary of a replica of c, if it has one.
func (o *observed) record(c *Cluster, r *ReplicaState, now time.Duration) {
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
			o.token, o.tokenOf, o.tokenAt = g.Token, c, now
		}
	}
	o.summary, o.source = s, r.ID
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
