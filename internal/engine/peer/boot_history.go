package peer

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
)

// MaxBoots bounds the length of a BootHistory, which is sent in every hello (handshake message) and must fit in
// maxHandshakeFrame.
const MaxBoots = 2048

// A Boot identifies one start of a replica on its data directory.
type Boot struct {
	Epoch       uint64 `json:"epoch"` // sequence number of the boot
	Incarnation uint64 `json:"life"`  // random ID of the boot; the key is fixed by the file format
}

// A BootHistory lists the boots of a data directory, and is used to detect a directory that was rolled back to an older
// copy. Two copies share the boots from before the copy was taken, and none after. So a directory continues from a boot
// that a peer has seen if and only if its history contains that boot.
type BootHistory struct {
	Boots        []Boot // in epoch order; the last one is the current boot
	CompleteFrom uint64 // first epoch from which Boots lists every boot that a peer can have seen
	Legacy       bool   // the boots before CompleteFrom were not trimmed, but ran an older software version that kept no history
}

// Next returns the history extended by boot b, and trimmed to MaxBoots.
func (h BootHistory) Next(b Boot) BootHistory {
	next := BootHistory{Boots: append(slices.Clone(h.Boots), b), CompleteFrom: h.CompleteFrom, Legacy: h.Legacy}
	if n := len(next.Boots) - MaxBoots; n > 0 {
		next.Boots = next.Boots[n:]
		next.CompleteFrom, next.Legacy = next.Boots[0].Epoch, false
	}
	return next
}

// LegacyHistory returns the history for a directory or hello that has no record of the boots before b. Those boots are
// checked by epoch alone, as the releases without a history did.
func LegacyHistory(b Boot) BootHistory {
	return BootHistory{Boots: []Boot{b}, CompleteFrom: b.Epoch, Legacy: true}
}

// A bootSearchResult says whether a boot history includes a given boot.
type bootSearchResult int

const (
	includesBoot    bootSearchResult = iota // the history includes the boot, or is a legacy history and is assumed to
	lacksBoot                               // the history does not include the boot
	historyTooShort                         // the history does not reach back far enough
)

func (h BootHistory) search(b Boot) bootSearchResult {
	i, found := slices.BinarySearchFunc(h.Boots, b.Epoch, func(a Boot, epoch uint64) int { return cmp.Compare(a.Epoch, epoch) })
	switch {
	case found && h.Boots[i].Incarnation == b.Incarnation:
		return includesBoot
	case found, b.Epoch >= h.CompleteFrom:
		return lacksBoot
	case h.Legacy:
		return includesBoot
	}
	return historyTooShort
}

// bootHistory returns the sender's boot history, or a legacy history if it sent none.
func (h *hello) bootHistory() BootHistory {
	if len(h.History.Boots) == 0 {
		return LegacyHistory(h.boot())
	}
	return h.History
}

func (i *Identity) boot() Boot { return Boot{i.Epoch, i.Incarnation} }

// maxGossipedBoots bounds the number of gossiped boots that are kept per peer. Each replica gossips one.
const maxGossipedBoots = 4

// gossipedBoots holds boots of a peer that other replicas have seen, and that this replica has not yet found in the
// peer's own history. The history in the peer's next hello must include them too. Unused elements are zero.
type gossipedBoots [maxGossipedBoots]Boot

// with returns the set with b added. If the set is full, b replaces the oldest boot, provided that b is newer.
func (g gossipedBoots) with(b Boot) gossipedBoots {
	oldest := 0
	for i := range g {
		if g[i].Epoch < g[oldest].Epoch {
			oldest = i
		}
	}
	if b.Epoch > g[oldest].Epoch {
		g[oldest] = b
	}
	return g
}

func (r peerState) boot() Boot { return Boot{r.epoch, r.incarnation} }

// bootToGossip returns the boot of the peer to report to other replicas. A directly observed boot takes precedence over
// gossiped ones. Without that rule, a copy of the directory with a higher epoch, seen by another replica, would hide
// the observed boot from the gossip.
func (r peerState) bootToGossip() Boot {
	if r.epoch != 0 {
		return r.boot()
	}
	return slices.MaxFunc(r.gossipedBoots[:], func(a, b Boot) int { return cmp.Compare(a.Epoch, b.Epoch) })
}

// withGossipedBoot returns r extended by a boot that another replica has seen, and whether that changed anything.
// known is the history in the peer's last hello, if any.
func (r peerState) withGossipedBoot(boot Boot, known BootHistory) (peerState, bool) {
	if boot.Epoch == 0 || boot == r.boot() || slices.Contains(r.gossipedBoots[:], boot) {
		return r, false
	}
	if len(known.Boots) > 0 && known.search(boot) != lacksBoot {
		return r, false
	}
	gossiped := r.gossipedBoots.with(boot)
	changed := gossiped != r.gossipedBoots
	r.gossipedBoots = gossiped
	return r, changed
}

// checkHistory rejects a hello from a copy of the directory that was taken before a boot that this or another replica
// has seen. The copy stays rejected however often it restarts, since its history can never gain the missing boot.
func (r peerState) checkHistory(self uint64, h *hello) error {
	history := h.bootHistory()
	rolledBack := func(boot Boot, by string) error {
		return &Rejection{Code: CodeWrongOrStaleDisk, By: self, Text: fmt.Sprintf(
			"replica %d runs on an old copy of its data directory (disk ID %s): %s has seen its boot %d, "+
				"which is missing from the history of this copy, now at boot %d",
			h.Replica, h.DiskID, by, boot.Epoch, h.Epoch)}
	}
	if r.epoch != 0 {
		switch history.search(r.boot()) {
		case lacksBoot:
			return rolledBack(r.boot(), fmt.Sprintf("replica %d", self))
		case historyTooShort:
			return &Rejection{Code: CodeUnverifiableDisk, By: self, Text: fmt.Sprintf(
				"replica %d was last seen by replica %d at boot %d, but its boot history now begins at boot %d, so a rollback of its directory cannot be ruled out: "+
					"replica %d was away for too long, so replace it by one with a new id (ReplaceReplica)",
				h.Replica, self, r.epoch, history.CompleteFrom, self)}
		}
	}
	for _, boot := range r.gossipedBoots {
		if boot.Epoch != 0 && history.search(boot) == lacksBoot {
			return rolledBack(boot, "another replica")
		}
	}
	return nil
}

// append appends the encoded history to b. The history must end with the sender's current boot.
func (h BootHistory) append(b []byte) []byte {
	b = appendBool(b, h.Legacy)
	b = binary.BigEndian.AppendUint64(b, h.CompleteFrom)
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.Boots)))
	last := uint64(0)
	for _, boot := range h.Boots {
		b = binary.AppendUvarint(b, boot.Epoch-last)
		b = binary.BigEndian.AppendUint64(b, boot.Incarnation)
		last = boot.Epoch
	}
	return b
}

// bootHistoryEndingWith decodes what BootHistory.append wrote. A history that is out of order or does not end with the
// sender's current boot is malformed.
func (r *reader) bootHistoryEndingWith(current Boot) BootHistory {
	history := BootHistory{Legacy: r.bool(), CompleteFrom: r.uint64()}
	n, last := int(r.uint16()), uint64(0)
	for i := 0; i < n && !r.failed; i++ {
		epoch := last + r.uvarint()
		r.failed = r.failed || i > 0 && epoch <= last
		history.Boots = append(history.Boots, Boot{epoch, r.uint64()})
		last = epoch
	}
	r.failed = r.failed || n == 0 || n > MaxBoots || history.Boots[len(history.Boots)-1] != current
	return history
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if r.failed || n <= 0 {
		r.failed = true
		return 0
	}
	r.b = r.b[n:]
	return v
}
