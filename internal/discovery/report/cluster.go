package report

import "slices"

// FounderID is the replica ID of a cluster's first voter.
const FounderID = 1

// A Cluster is the result of one founding, with its members as a leader has read them. It is immutable.
type Cluster struct {
	ID      string   `json:"id"`      // random
	Start   int64    `json:"start"`   // end of the grace period, in Unix milliseconds on the median clock
	Version uint64   `json:"version"` // grows with each change of the members
	Members []Member `json:"members"` // of any Raft group, sorted by ID
}

// Voters returns the addresses of the voters by replica ID. c may be nil.
func (c *Cluster) Voters() map[uint64]string {
	voters := make(map[uint64]string)
	if c != nil {
		for _, m := range c.Members {
			if m.Voting {
				voters[m.ID] = m.Address
			}
		}
	}
	return voters
}

// Is reports whether c and other come from the same founding. Either may be nil.
func (c *Cluster) Is(other *Cluster) bool { return c != nil && other != nil && c.ID == other.ID }

// HasMember reports whether a replica is a member, with or without a vote.
func (c *Cluster) HasMember(id uint64) bool {
	return slices.ContainsFunc(c.Members, func(m Member) bool { return m.ID == id })
}

// NewerThan reports whether c was founded after other. The ID breaks a tie.
func (c *Cluster) NewerThan(other *Cluster) bool {
	if c.Start != other.Start {
		return c.Start > other.Start
	}
	return c.ID > other.ID
}

// A Member is a replica of a cluster.
type Member struct {
	ID      uint64 `json:"id"`
	Address string `json:"address"`
	Voting  bool   `json:"voting,omitempty"` // it votes in every Raft group
}
