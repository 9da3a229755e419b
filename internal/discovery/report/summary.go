package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Summary is the part of the leader's Status that the other instances show. It is immutable.
type Summary struct {
	ClusterID string                 `json:"cluster_id"`
	Level     byte                   `json:"level"`
	Health    locktype.Health        `json:"health"` // without the errors of its replicas
	Errors    map[uint64]string      `json:"errors,omitempty"`
	Groups    []locktype.GroupStatus `json:"groups"`

	// SlotToken is the lowest token from which a slot of the fast tier continues. It is zero if no slot has an owner.
	SlotToken fencing.Token `json:"slot_token,omitzero"`

	Shortfall    *Shortfall `json:"shortfall,omitempty"`      // nil if the cluster has enough voters
	OnOneMachine []uint64   `json:"on_one_machine,omitempty"` // the voters that share a machine, if they are a quorum
}

// A Shortfall is a health.Shortfall, as the leader sends it. It is immutable.
type Shortfall struct {
	Wanted int       `json:"wanted"`
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
}

// LowestToken returns the lowest token from which a group or a slot continues. It is zero if s is nil, or the grace
// period is not over.
func (s *Summary) LowestToken() fencing.Token {
	if s == nil || len(s.Groups) == 0 {
		return 0
	}
	counter := slices.MinFunc(s.Groups, func(a, b locktype.GroupStatus) int { return cmp.Compare(a.Token, b.Token) }).Token
	if s.SlotToken.IsZero() {
		return counter
	}
	return min(counter, s.SlotToken)
}

// Summarize returns the summary of a leader's status, which the caller must no longer use.
func Summarize(s locktype.Status) *Summary {
	sum := &Summary{ClusterID: s.ClusterID, Level: byte(s.Level), Health: s.Health, Errors: make(map[uint64]string), Groups: s.Groups}
	for i, r := range s.Health.Replicas {
		if r.Err != nil {
			sum.Errors[r.ID] = r.Err.Error()
			sum.Health.Replicas[i].Err = nil
		}
	}
	return sum
}
