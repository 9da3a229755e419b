package wire

import "github.com/quorumlock/quorumlock/sessions"

// A ClientBinding records the replica incarnation (one run of a replica's process) in which a client of a fast-tier
// slot runs. A slot is a partition of the lock names that one replica serves without the log.
type ClientBinding struct {
	Client uint64      // client number
	Parent sessions.ID // replica ID and epoch of the incarnation
}

func (w writer) bindings(all []ClientBinding) {
	writeList(w, all, 4, func(b ClientBinding) {
		w.uint(b.Client)
		w.session(b.Parent)
	})
}

func (r *reader) bindings() []ClientBinding {
	return readList(r, 1<<30, 4, "binding", func(prev *ClientBinding) ClientBinding {
		b := ClientBinding{Client: r.uint(), Parent: r.session()}
		if prev != nil && b.Client <= prev.Client {
			r.fail("binding of client %d out of order", b.Client)
		}
		return b
	})
}
