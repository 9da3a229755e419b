package peer

import (
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// Wherever addresses are reused, replicas meet those of other clusters with the same name. So a greeting first settles
// which cluster it is from, by the storage ids that both sides know. docs/design/membership.md has the argument.

// A relation is what a greeting shows about its sender. A refusal carries it back, so the values are part of the protocol.
type relation byte

const (
	unstated     relation = iota // releases up to 0652077 do not check
	sameCluster                  // both know the same storages
	otherCluster                 // both belong to a cluster, and not to the same
	undecided                    // one of the two belongs to no cluster yet
	misdirected                  // undecided, and the dialler was looking for a process with another address
)

// An overlap compares the storages that a greeting names with those on record.
type overlap struct {
	shared      int  // ids under which both know the same storage
	conflicting int  // ids under which they know only different ones
	removed     bool // one has removed an id that the other knows
	denied      bool // the greeting has this replica's id as removed, or with another storage
}

func (b *Book) overlap(self *Identity, h *hello) (o overlap) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ours := func(id uint64) []Storage {
		known := []Storage{b.records[id].storage, b.Pairs()[id]}
		if id == self.Replica {
			known = append(known, self.Storage)
		}
		return slices.DeleteFunc(known, func(s Storage) bool { return s == Storage{} })
	}
	for id, theirs := range h.storages() {
		switch known := ours(id); {
		case slices.ContainsFunc(known, func(s Storage) bool { return slices.Contains(theirs, s) }):
			o.shared++
		case len(known) > 0:
			o.conflicting++
			o.denied = o.denied || id == self.Replica
		}
		o.removed = o.removed || b.gone[id]
	}
	for _, id := range h.gone {
		o.removed = o.removed || len(ours(id)) > 0
		o.denied = o.denied || id == self.Replica
	}
	return o
}

// storages returns all that a greeting names, by replica id.
func (h *hello) storages() map[uint64][]Storage {
	all := map[uint64][]Storage{h.Replica: {h.Storage}}
	for _, s := range h.roster {
		all[s.replica] = append(all[s.replica], s.storage)
	}
	for id, s := range h.pairs {
		all[id] = append(all[id], s)
	}
	return all
}

// established reports whether this replica belongs to a cluster: a log names storages for it, or it has bootstrapped
// with others. A replica that joins takes part from its start, so whom it has met proves nothing.
func (t *Transport) established() bool {
	book := t.cfg.Book
	return book != nil && (len(book.Pairs()) > 0 || t.cfg.Self.MembersHash != 0 && t.bootstrapped() && len(book.Seen()) > 0)
}

// established is Transport.established for the sender, for which a removal is proof of a log too. Release a7f6501, which
// states no election timeout, takes part at once.
func (h *hello) established() bool {
	return len(h.pairs) > 0 || len(h.gone) > 0 || h.MembersHash != 0 && (h.Bootstrapped || h.Election == 0) && len(h.roster) > 0
}

// FoundedApart reports whether two replicas are known to be of different bootstraps.
func FoundedApart(a, b string) bool { return a != "" && b != "" && a != b }

// classify decides which cluster a greeting is from. dialled is the address that this replica dialled, or "".
func (t *Transport) classify(h *hello, dialled string) {
	self := &t.cfg.Self
	o, established, intended := t.cfg.Book.overlap(self, h), t.established(), h.intended(self, dialled)
	twoLogs := len(h.pairs) > 0 && len(t.cfg.Book.Pairs()) > 0
	switch {
	case FoundedApart(h.Founding, self.Founding):
		h.relation = otherCluster
	// One shared storage is not enough: an older release may have recorded a stranger's.
	case h.Founding != "" && h.Founding == self.Founding, o.shared > o.conflicting:
		h.relation = sameCluster
	case o.denied && (established || !intended),
		established && h.established() && (o.conflicting > 0 || o.removed || twoLogs):
		h.relation = otherCluster
	case established && !intended:
		h.relation = misdirected
	default:
		h.relation = undecided
	}
	h.verified = h.relation == sameCluster || !established && intended
}

// refuseUnexpected refuses a joining replica that was looking for another address, unless it was added at its own.
// Recording it would give an id of this cluster to what may be a newcomer of another.
func (t *Transport) refuseUnexpected(h *hello) error {
	if h.relation != misdirected || h.dialled == "" || h.MembersHash != 0 || hostport.Same(t.cfg.Book.Address(h.Replica), h.Address) {
		return nil
	}
	return &Refusal{Code: CodeCluster, By: t.cfg.Self.Replica, Text: fmt.Sprintf(
		"%s leads to %s, whose cluster has not added replica %d at %s", h.dialled, t.cfg.Self.Address, h.Replica, h.Address)}
}

// intended reports whether the address that was dialled is the one that its process advertises. If a release that does
// not say has dialled, the address that it has on record stands in.
func (h *hello) intended(self *Identity, dialled string) bool {
	switch i := slices.IndexFunc(h.news, func(n news) bool { return n.replica == self.Replica }); {
	case dialled != "":
		return hostport.Same(dialled, h.Address)
	case h.dialled != "":
		return hostport.Same(h.dialled, self.Address)
	case i >= 0 && h.news[i].address != "":
		return hostport.Same(h.news[i].address, self.Address)
	}
	return true
}

// verifyRefusal reports whether to believe a refusal that came in place of a greeting. addr is the IP address and port that
// sent it, since another record of the name may lead to the real replica.
func (t *Transport) verifyRefusal(r *Refusal, addr string) bool {
	switch {
	case r.relation == sameCluster:
		return true
	case !t.established():
		return r.relation != misdirected
	case r.relation != unstated:
		return false
	}
	// An older release may at least say which storage it has.
	storage := t.cfg.Book.storage(r.By)
	if storage == (Storage{}) {
		return false
	}
	_, err := t.ask(r.By, storage, addr)
	return err == nil
}

// downgrade replaces a refusal that would stop this replica, and whose sender has not shown that it is of this cluster.
func (t *Transport) downgrade(r *Refusal) *Refusal {
	return &Refusal{Code: CodeCluster, By: r.By, Unverified: true, Text: fmt.Sprintf(
		"%s (ignored, since it may be of another cluster named %q)", r.Text, t.cfg.Self.Cluster)}
}

// refuseForeign names a replica of another cluster in Status, and returns its refusal.
func (t *Transport) refuseForeign(h *hello) *Refusal {
	self := &t.cfg.Self
	text, named := fmt.Sprintf("this is cluster %q, not %q", self.Cluster, h.Cluster), ", named"
	if h.Cluster == self.Cluster {
		named = " that is also named"
		text = fmt.Sprintf("replica %d at %s and replica %d at %s are of two clusters named %q, which were bootstrapped apart: "+
			"correct the address, or empty the directories of the one that was given up", self.Replica, self.Address, h.Replica, h.Address, self.Cluster)
	}
	t.trouble.noteForeign(foreigner{h.Address, Printable(fmt.Sprintf("refused replica %d at %s: it belongs to another cluster%s %q",
		h.Replica, h.Address, named, h.Cluster))})
	return &Refusal{Code: CodeCluster, By: self.Replica, Text: text}
}
