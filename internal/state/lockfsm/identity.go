package lockfsm

import "github.com/quorumlock/quorumlock/internal/state/wire"

// identify sets the cluster identity, a random ID that distinguishes the cluster from all others. Any replica may
// propose one, and the first in the log wins.
func (f *FSM) identify(id wire.ClusterIdentity) {
	if f.identity.ID == ([16]byte{}) && id.ID != ([16]byte{}) {
		f.identity = id
	}
}

// Identity returns the cluster identity, or the zero value if it is not set yet.
func (v View) Identity() wire.ClusterIdentity { return v.f.identity }

// Clients returns the state from which clients (processes without a replica) get their numbers.
func (v View) Clients() wire.Clients { return v.f.clients }
