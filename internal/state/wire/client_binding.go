package wire

import "github.com/quorumlock/quorumlock/sessions"

// A ClientBinding links a client to the replica process that hosts it. The fast tier keeps locks in memory instead of
// the Raft log, and divides their names into slots. A replica's process uses the locks of a slot as a client of that
// slot's owner.
type ClientBinding struct {
	Client uint64      // client number
	Parent sessions.ID // replica ID and epoch (run number) of the hosting process
}

// clientBindingFields counts the client number and the three parts of a sessions.ID.
const clientBindingFields = 4

func (w writer) bindings(all []ClientBinding) {
	writeList(w, all, clientBindingFields, func(b ClientBinding) {
		w.uint(b.Client)
		w.session(b.Parent)
	})
}

func (r *reader) bindings() []ClientBinding {
	return readList(r, maxListLen, clientBindingFields, "binding", func(prev *ClientBinding) ClientBinding {
		b := ClientBinding{Client: r.uint(), Parent: r.session()}
		if prev != nil && b.Client <= prev.Client {
			r.fail("binding of client %d out of order", b.Client)
		}
		return b
	})
}
