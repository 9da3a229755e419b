package wire

import "github.com/quorumlock/quorumlock/sessions"

// A ClientBinding ties a client of a fast-tier slot to the replica incarnation (one run of a replica's process) in
// which the client runs.
type Binding struct {
	Client uint64      // client number
	Parent sessions.ID // replica ID and epoch of the incarnation
}

func (w writer) bindings(all []Binding) {
	w.array(len(all))
	for _, b := range all {
		w.array(4)
		w.uint(b.Client)
		w.session(b.Parent)
	}
}

func (r *reader) bindings() (all []Binding) {
	n := r.arrayLen(1<<30, "bindings")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(4, "binding")
		b := Binding{Client: r.uint(), Parent: r.session()}
		if r.err == nil && i > 0 && b.Client <= all[i-1].Client {
			r.fail("binding of client %d out of order", b.Client)
		}
		all = append(all, b)
	}
	return all
}
