package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// bind notes in which incarnation of a replica a client of a slot lives. The owner of the slot ends the client's sessions
// once that replica has started again.
func (f *FSM) bind(client, parent sessions.ID) {
	if f.isClient(client) {
		f.parents[client.Replica] = parent
	}
}

// Bindings returns the clients that live in replicas, in the order of their numbers.
func (v View) Bindings() (all []wire.Binding) {
	for _, client := range slices.Sorted(maps.Keys(v.f.parents)) {
		all = append(all, wire.Binding{Client: client, Parent: v.f.parents[client]})
	}
	return all
}
