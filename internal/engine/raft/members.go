package raft

import "slices"

// A Membership is who is in a group, as its log has it.
type Membership struct {
	Members []Member        // in no order
	Removed map[uint64]bool // who was, and can never be again
	Heard   map[uint64]bool // who has ever spoken for itself, as far as known here
	Last    uint64          // which change was the last one
}

// A Member is a replica of a group.
type Member struct {
	ID        uint64
	Address   string // where it is dialled; empty if this replica was never told
	Zone      string // what it said that it fails together with
	Voting    bool   // its word counts for a majority
	NonVoting bool   // it has said that it takes no vote
	MaxLevel  int    // the highest feature level that it spoke when this replica last met it; 0 if unknown
}

// Member returns the member with this id, or nil.
func (m Membership) Member(id uint64) *Member {
	i := slices.IndexFunc(m.Members, func(x Member) bool { return x.ID == id })
	if i < 0 {
		return nil
	}
	return &m.Members[i]
}

// Votes reports whether a replica is a member with a vote.
func (m Membership) Votes(id uint64) bool {
	member := m.Member(id)
	return member != nil && member.Voting
}

// IDs are those of all members, in order.
func (m Membership) IDs() []uint64 { return m.ids(func(Member) bool { return true }) }

// Voters are the ids of those who vote, in order.
func (m Membership) Voters() []uint64 { return m.ids(func(x Member) bool { return x.Voting }) }

func (m Membership) ids(of func(Member) bool) (ids []uint64) {
	for _, x := range m.Members {
		if of(x) {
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

// A ChangeKind is what a Change does.
type ChangeKind int

// The kinds of changes.
const (
	AddMember     ChangeKind = iota + 1 // without a vote
	PromoteMember                       // gives a member a vote
	RemoveMember
)
