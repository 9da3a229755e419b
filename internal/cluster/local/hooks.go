package local

import (
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// Hooks are what the composition adds to a State. All but NoQuorum may be nil.
type Hooks struct {
	// NoQuorum returns ErrNoQuorum with who is missing.
	NoQuorum func() error
	// OnLevel is told the feature level of a group when it may have changed. The state machine's lock and Env.Mu are held.
	OnLevel func(level byte)
	// OnLead is called for each group that this replica leads, at each look for expired leases. It may block.
	OnLead func(group int)
	// Guard is shown the state after each entry, before anybody learns of its effects. An error stops the node.
	Guard func(state lockfsm.View) error
	// Spare may postpone leases that end soon, and returns the others.
	Spare func(ending []sessions.Expiry) []sessions.Expiry
	// Amend may change what the leader of a group has found to be over.
	Amend func(g *Group, due Overdue) Overdue
}

// An Observer follows a State for other processes. Its methods are called with Env.Mu held, all but LeaderChanged with
// the state machine's lock too, and must not block.
type Observer interface {
	// EffectApplied is called for each effect of an entry, in log order.
	EffectApplied(group int, e *lockfsm.Effect)
	// EntryApplied is called after the last of them.
	EntryApplied(group int)
	// StateReplaced is called after a snapshot was installed.
	StateReplaced(group int)
	// LeaderChanged is called when a group has another leader or term.
	LeaderChanged(group int)
}
