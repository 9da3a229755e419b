package peer

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// Two clusters can have the same name, and where addresses are reused, a replica of one can reach a replica of the
// other. The handshake therefore first determines which cluster a hello (handshake message) comes from, by comparing
// the disk IDs (random IDs of data directories) that both sides know. See docs/design/membership.md for the reasoning.

// A clusterRelation says whether the sender of a hello belongs to the receiver's cluster. It is sent back in a
// Rejection, so the values are part of the protocol.
type clusterRelation byte

const (
	relationUnknown clusterRelation = iota // the hello was rejected before this check
	sameCluster                            // both sides know the same disks
	otherCluster                           // the two sides belong to different clusters
	undecided                              // the cluster cannot be determined, typically because one side has none yet
	misdirected                            // the cluster cannot be determined, and the dialed address is not the one that the accepting side advertises
)

// An overlap is the result of comparing the disk IDs in a hello with those in the Store.
type overlap struct {
	shared          int  // number of replica IDs for which both sides know the same disk
	conflicting     int  // number of replica IDs for which they know only different disks
	removed         bool // one side has removed an ID that the other knows
	disownsReceiver bool // the hello lists this replica's ID as removed, or with another disk
}

// overlap compares the disk IDs in h with those that this replica knows.
func (s *Store) overlap(self *Identity, h *hello) (o overlap) {
	s.mu.Lock()
	defer s.mu.Unlock()
	knownDisks := func(id uint64) []DiskID {
		known := []DiskID{s.records[id].diskID, s.Bindings()[id]}
		if id == self.Replica {
			known = append(known, self.DiskID)
		}
		return slices.DeleteFunc(known, func(disk DiskID) bool { return disk == DiskID{} })
	}
	for id, theirs := range h.diskIDs() {
		switch known := knownDisks(id); {
		case slices.ContainsFunc(known, func(disk DiskID) bool { return slices.Contains(theirs, disk) }):
			o.shared++
		case len(known) > 0:
			o.conflicting++
			o.disownsReceiver = o.disownsReceiver || id == self.Replica
		}
		o.removed = o.removed || s.removed[id]
	}
	for _, id := range h.removed {
		o.removed = o.removed || len(knownDisks(id)) > 0
		o.disownsReceiver = o.disownsReceiver || id == self.Replica
	}
	return o
}

// diskIDs returns all disk IDs that the hello mentions, by replica ID.
func (h *hello) diskIDs() map[uint64][]DiskID {
	all := map[uint64][]DiskID{h.Replica: {h.DiskID}}
	for _, peer := range h.peerDisks {
		all[peer.replica] = append(all[peer.replica], peer.diskID)
	}
	for id, disk := range h.bindings {
		all[id] = append(all[id], disk)
	}
	return all
}

// established reports whether this replica belongs to a cluster: it knows ID bindings (the disk that a Raft log assigns
// to each replica ID), or it has bootstrapped with other replicas. A joining replica, which has no initial members and
// so no MembersHash, is not established until it knows bindings. It skips the bootstrap, so having seen the disks of
// peers does not show that it was admitted.
func (t *Transport) established() bool {
	store := t.cfg.Store
	return store != nil && (len(store.Bindings()) > 0 || t.cfg.Self.MembersHash != 0 && t.bootstrapped() && len(store.SeenDisks()) > 0)
}

// established is Transport.established for the sender of the hello. A removed ID also proves that the sender has a log.
func (h *hello) established() bool {
	return len(h.bindings) > 0 || len(h.removed) > 0 || h.MembersHash != 0 && h.Bootstrapped && len(h.peerDisks) > 0
}

// DifferentBootstraps reports whether two bootstrap IDs (digests of the initial members' disk IDs) are both known and
// differ.
func DifferentBootstraps(a, b string) bool { return a != "" && b != "" && a != b }

// classifySender determines which cluster a hello comes from, and sets h.clusterRelation. It also sets
// h.trustedAsMember. If a trusted peer rejects this replica's own hello, for example as removed, this replica may shut
// down. dialed is the address that this replica dialed, or "" on an inbound connection.
func (t *Transport) classifySender(h *hello, dialed string) {
	self := &t.cfg.Self
	o, established, intended := t.cfg.Store.overlap(self, h), t.established(), h.reachedIntendedAddress(self, dialed)
	bothHaveBindings := len(h.bindings) > 0 && len(t.cfg.Store.Bindings()) > 0
	switch {
	case DifferentBootstraps(h.BootstrapID, self.BootstrapID):
		h.clusterRelation = otherCluster
	// Shared disks must outnumber conflicting ones, since an older release may have recorded a disk of another cluster.
	case h.BootstrapID != "" && h.BootstrapID == self.BootstrapID, o.shared > o.conflicting:
		h.clusterRelation = sameCluster
	case o.disownsReceiver && (established || !intended),
		established && h.established() && (o.conflicting > 0 || o.removed || bothHaveBindings):
		h.clusterRelation = otherCluster
	case established && !intended:
		h.clusterRelation = misdirected
	default:
		h.clusterRelation = undecided
	}
	h.trustedAsMember = h.clusterRelation == sameCluster || !established && intended
}

// checkMisdirectedJoin rejects a joining replica that dialed an address other than the one that this replica
// advertises. The joiner may be meant for another cluster, and accepting its hello could tie one of this cluster's
// replica IDs to its disk. The exception is a joiner that this cluster has already added, at the address in its hello.
func (t *Transport) checkMisdirectedJoin(h *hello) error {
	if h.clusterRelation != misdirected || h.dialedAddr == "" || h.MembersHash != 0 || hostport.Same(t.cfg.Store.Address(h.Replica), h.Address) {
		return nil
	}
	return &Rejection{Code: CodeWrongCluster, By: t.cfg.Self.Replica, Text: fmt.Sprintf(
		"the dial to %s reached the process that advertises %s, whose cluster has not added replica %d at %s", h.dialedAddr, t.cfg.Self.Address, h.Replica, h.Address)}
}

// reachedIntendedAddress reports whether the dialed address is the one that the accepting process advertises.
func (h *hello) reachedIntendedAddress(self *Identity, dialed string) bool {
	if dialed != "" {
		return hostport.Same(dialed, h.Address)
	}
	return hostport.Same(h.dialedAddr, self.Address)
}

// trustsRejection reports whether to trust a rejection that was received instead of a hello.
func (t *Transport) trustsRejection(r *Rejection) bool {
	return r.clusterRelation == sameCluster || !t.established() && r.clusterRelation != misdirected
}

// makeNonFatal turns a rejection that could shut this replica down into a harmless one. It is used when the sender has
// not proved that it belongs to this cluster.
func (t *Transport) makeNonFatal(r *Rejection) *Rejection {
	return &Rejection{Code: CodeWrongCluster, By: r.By, Unverified: true, Text: fmt.Sprintf(
		"%s (ignored, since the sender may belong to another cluster named %q)", r.Text, t.cfg.Self.Cluster)}
}

// rejectForeign returns the rejection for a replica of another cluster, and records that replica for status reports.
func (t *Transport) rejectForeign(h *hello) *Rejection {
	self := &t.cfg.Self
	text, nameClause := fmt.Sprintf("this is cluster %q, not %q", self.Cluster, h.Cluster), ", named"
	if h.Cluster == self.Cluster {
		nameClause = " that is also named"
		text = fmt.Sprintf("replica %d at %s and replica %d at %s are of two clusters named %q, which were bootstrapped separately: "+
			"correct the address, or empty the directories of the cluster that is no longer in use", self.Replica, self.Address, h.Replica, h.Address, self.Cluster)
	}
	t.failures.recordForeign(foreignPeer{h.Address, printable.Escape(fmt.Sprintf("refused replica %d at %s: it belongs to another cluster%s %q",
		h.Replica, h.Address, nameClause, h.Cluster))})
	return &Rejection{Code: CodeWrongCluster, By: self.Replica, Text: text}
}
