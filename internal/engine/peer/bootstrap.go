package peer

import (
	"fmt"
	"slices"
)

// differs refuses a replica that was bootstrapped in another way than this one.
func (t *Transport) differs(h *hello) error {
	self := &t.cfg.Self
	var code Code
	var why func(one, other *Identity) string
	switch {
	case h.MembersHash != 0 && self.MembersHash != 0 && h.MembersHash != self.MembersHash:
		code, why = CodeMembers, (*Identity).otherMembers
	case h.groups() != self.groups():
		code, why = CodeGroups, (*Identity).otherGroups
	default:
		return nil
	}
	theirs := &Refusal{Code: code, By: h.Replica, Text: why(&h.Identity, self), Members: h.Members, Bootstrapped: h.Bootstrapped}
	if !h.verified {
		theirs = t.downgrade(theirs)
	}
	t.cfg.Refused(theirs)
	return &Refusal{Code: code, By: self.Replica, Text: why(self, &h.Identity), Members: self.Members, Bootstrapped: t.bootstrapped()}
}

// bootstrapped tells whether this replica takes part in a cluster.
func (t *Transport) bootstrapped() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open || t.cfg.Self.Bootstrapped
}

// otherMembers says why i refuses other.
func (i *Identity) otherMembers(other *Identity) string {
	if len(i.Members) > 0 && slices.Equal(i.Members, other.Members) {
		return fmt.Sprintf("it was bootstrapped from another backup than replica %d, or only one of the two from a backup", other.Replica)
	}
	return fmt.Sprintf("it was bootstrapped with Members %s, and replica %d with %s", told(i.Members), other.Replica, told(other.Members))
}

func told(members []uint64) string {
	if len(members) == 0 {
		return "that it does not report"
	}
	return fmt.Sprint(members)
}

func (i *Identity) otherGroups(other *Identity) string {
	return fmt.Sprintf("it was bootstrapped with %d groups, and replica %d with %d", i.groups(), other.Replica, other.groups())
}
