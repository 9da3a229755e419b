package lockfsm

import "github.com/quorumlock/quorumlock/internal/state/wire"

// identify gives the cluster its identity. Any replica may propose one, and the first in the log counts.
func (f *FSM) identify(id wire.Identity) {
	if f.identity.ID == ([16]byte{}) && id.ID != ([16]byte{}) {
		f.identity = id
	}
}

// Identity returns the identity of the cluster, which is zero until it has one.
func (v View) Identity() wire.Identity { return v.f.identity }

// Clients returns which numbers were given to clients.
func (v View) Clients() wire.Clients { return v.f.clients }
