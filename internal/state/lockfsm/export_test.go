package lockfsm

import (
	"testing"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// An Observer looks at every entry of a random test. It is a lockfsmtest.Checker, which tests
// of this package itself cannot import.
type Observer interface {
	Entry(e *wire.Entry, effects []Effect, f *FSM)
}

// NewObserver is set by the external tests.
var NewObserver func(t testing.TB) Observer

// SetToken makes the last token granted another one.
func (f *FSM) SetToken(token fencing.Token) { f.token = token }

// Crowd makes the page of a name count so many more records than it has.
func (f *FSM) Crowd(name string, by int) { f.table.pages[PageOf(Hash(name))].live += by }

// EffectTexts is effectTexts.
func EffectTexts(effects []Effect) []string { return effectTexts(effects) }

// ManyEffects is maxRetainedEffects, and Room for how many effects there is room.
const ManyEffects = maxRetainedEffects

func (f *FSM) Room() int { return cap(f.effects) }

// Jobs returns how many jobs are known.
func (f *FSM) Jobs() int { return len(f.jobs) }

// JobList is jobList.
func (f *FSM) JobList() []wire.Job { return f.jobList() }
