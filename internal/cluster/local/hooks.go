package local

import (
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// Hooks are callbacks through which the creator of a State customizes it. All but NoQuorum may be nil.
type Hooks struct {
	// NoQuorum returns ErrNoQuorum, annotated with the unreachable replicas.
	NoQuorum func() error
	// OnExpiryCheck is called for each group that this replica leads, each time the leader checks it for expired leases
	// and timers. It may block.
	OnExpiryCheck func(group int)
	// CheckState is called after each log entry is applied, before any caller or observer sees its effects (the state
	// machine's outputs). An error stops the node.
	CheckState func(state lockfsm.View) error
	// PostponeExpiring is called with the leases that will expire soon. It may postpone some of them, as if they had
	// just been renewed, and returns those that still expire.
	PostponeExpiring func(expiring []sessions.Expiry) []sessions.Expiry
	// AdjustExpired is called with the leases and timers that a group's leader has found to be expired, before their
	// expiry is proposed. It may add or remove items, and returns those to propose.
	AdjustExpired func(g *Group, due Expired) Expired
}

// An Observer is notified of changes to a State, in order to relay them to other processes. Its methods must not block.
// They are called with State.Mu held and, except for LeaderChanged, with the state machine's lock held too.
type Observer interface {
	// EffectApplied is called for each effect of an entry, in log order.
	EffectApplied(group int, e *lockfsm.Effect)
	// EntryApplied is called after the last effect of an entry.
	EntryApplied(group int)
	// StateReplaced is called after a snapshot was installed.
	StateReplaced(group int)
	// LeaderChanged is called when a group's leader or term changes.
	LeaderChanged(group int)
}
