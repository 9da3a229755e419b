package raft

import "slices"

// A Membership is the configuration of a Raft group, according to its log.
type Membership struct {
	Members        []Member        // unordered
	Removed        map[uint64]bool // former members, whose IDs can never be reused
	Contacted      map[uint64]bool // members known to have contacted a peer at least once
	ConfigChangeID uint64          // identifies the most recent configuration change
}

// A Member is a replica of a group.
type Member struct {
	ID           uint64
	Address      string // dial address; empty if unknown to this replica
	Zone         string // failure domain that the member advertised
	Voting       bool   // the member counts toward a quorum
	NeverPromote bool   // the member is configured never to become a voter
	MaxLevel     int    // highest feature level (log format version) supported at the last handshake; 0 if unknown
}

// Member returns the member with the given ID, or nil.
func (m Membership) Member(id uint64) *Member {
	i := slices.IndexFunc(m.Members, func(x Member) bool { return x.ID == id })
	if i < 0 {
		return nil
	}
	return &m.Members[i]
}

// IsVoter reports whether a replica is a voting member.
func (m Membership) IsVoter(id uint64) bool {
	member := m.Member(id)
	return member != nil && member.Voting
}

// IDs returns the IDs of all members in ascending order.
func (m Membership) IDs() []uint64 { return m.ids(func(Member) bool { return true }) }

// Voters returns the IDs of the voting members in ascending order.
func (m Membership) Voters() []uint64 { return m.ids(func(x Member) bool { return x.Voting }) }

func (m Membership) ids(include func(Member) bool) (ids []uint64) {
	for _, x := range m.Members {
		if include(x) {
			ids = append(ids, x.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// A Change is one change of the membership.
type Change struct {
	Kind    ChangeKind
	Replica uint64
}

// A ChangeKind is the type of a Change.
type ChangeKind int

// The kinds of changes.
const (
	AddMember     ChangeKind = iota + 1 // adds a non-voting member
	PromoteMember                       // makes a member a voter
	RemoveMember                        // removes a voter or a non-voter
)
