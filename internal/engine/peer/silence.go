package peer

import (
	"fmt"
	"maps"
	"slices"
)

// talks tells whether messages pass between this replica and a storage of another.
func (t *Transport) talks(replica uint64, storage Storage) bool {
	return t.cfg.Talks == nil || t.cfg.Talks(replica, storage)
}

// Dismiss ends all talk with replicas that the Book has as removed, or with another storage,
// and tells them.
func (t *Transport) Dismiss(addresses map[uint64]string) {
	t.Cut(addresses)
	t.Probe(t.ctx, addresses) // they welcome this one, and are refused
}

// Cut ends the connections with replicas.
func (t *Transport) Cut(replicas map[uint64]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range replicas {
		t.cutLocked(id, nil)
	}
}

// cutLocked ends the connections with a replica that the Book has as removed, or of which it
// has learned something: those that begin see that by themselves. t.mu is held.
func (t *Transport) cutLocked(replica uint64, but *Conn) {
	if t.cfg.Ended != nil {
		t.cfg.Ended(replica)
	}
	for _, c := range t.inbound[replica] {
		_ = c.Close()
	}
	for c := range t.outbound {
		if c.replica == replica && c != but {
			_ = c.raw.Close()
		}
	}
}

// disowned returns why this replica has failed if the other knows, by the log, that its
// id belongs to another storage.
func (t *Transport) disowned(h *hello) error {
	self := t.cfg.Self
	s, ok := h.pairs[self.Replica]
	if !ok || s == self.Storage || !t.cfg.Book.Owns(self.Replica, s) {
		return nil
	}
	refusal := &Refusal{Code: CodeWiped, By: h.Replica, Text: fmt.Sprintf(
		"replica %d comes with storage %s, but by the log this id belongs to storage %s", self.Replica, self.Storage, s)}
	refusal.Unused = t.cfg.Book.Unused(slices.AppendSeq(slices.Clone(h.gone), maps.Keys(h.pairs))...)
	t.cfg.Refused(refusal)
	_, _ = t.cfg.Book.Pair(self.Replica, map[uint64]Storage{self.Replica: s}) // so it is known at the next start
	return refusal
}

// overrule ends all talk with other storages than those that a greeting named by the log.
func (t *Transport) overrule(others map[uint64]string) {
	if len(others) > 0 {
		t.spawn(func() { t.Dismiss(others) })
	}
}

func (t *Transport) tellDisputes(disputes []dispute) {
	for _, d := range disputes {
		if t.trouble.first(d.Error()) {
			t.cfg.Logger.Warn("two storages under one replica id", "replica", d.replica, "here", d.ours.String(),
				"peer", d.by, "there", d.theirs.String(), "err", d)
		}
	}
}
