package peer

import (
	"fmt"
	"slices"
)

// checkBootstrap rejects a peer that was bootstrapped with different members or a different number of Raft groups. h is
// the peer's handshake message. The peer would reject this replica for the same mismatch, so checkBootstrap also builds
// that rejection and reports it to Config.OnRejected.
func (t *Transport) checkBootstrap(h *hello) error {
	self := &t.cfg.Self
	var code Code
	var describe func(one, other *Identity) string
	switch {
	case h.MembersHash != 0 && self.MembersHash != 0 && h.MembersHash != self.MembersHash:
		code, describe = CodeBootstrapMismatch, (*Identity).describeMembersMismatch
	case h.groups() != self.groups():
		code, describe = CodeGroupCountMismatch, (*Identity).describeGroupsMismatch
	default:
		return nil
	}
	theirs := &Rejection{Code: code, By: h.Replica, Text: describe(&h.Identity, self), Members: h.Members, Bootstrapped: h.Bootstrapped}
	if !h.trustedAsMember {
		// Such a rejection can shut this replica down, but the peer has not proved that it belongs to this cluster.
		theirs = t.makeNonFatal(theirs)
	}
	t.cfg.OnRejected(theirs)
	return &Rejection{Code: code, By: self.Replica, Text: describe(self, &h.Identity), Members: self.Members, Bootstrapped: t.bootstrapped()}
}

// bootstrapped reports whether this replica has completed its bootstrap, that is, has started to exchange Raft messages
// in this run or an earlier one.
func (t *Transport) bootstrapped() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.raftMessagesAllowed || t.cfg.Self.Bootstrapped
}

// describeMembersMismatch returns the text of the rejection that i sends to other when the hashes of their initial
// members differ. The hash also covers the backup that a cluster was restored from.
func (i *Identity) describeMembersMismatch(other *Identity) string {
	if len(i.Members) > 0 && slices.Equal(i.Members, other.Members) {
		return fmt.Sprintf("replicas %d and %d differ in their initial data: one was bootstrapped from another backup, or without a backup", i.Replica, other.Replica)
	}
	return fmt.Sprintf("replica %d was bootstrapped with Members %s, and replica %d with %s", i.Replica, formatMembers(i.Members), other.Replica, formatMembers(other.Members))
}

func formatMembers(members []uint64) string {
	if len(members) == 0 {
		return "(not reported)"
	}
	return fmt.Sprint(members)
}

func (i *Identity) describeGroupsMismatch(other *Identity) string {
	return fmt.Sprintf("replica %d was bootstrapped with %d groups, and replica %d with %d", i.Replica, i.groups(), other.Replica, other.groups())
}
