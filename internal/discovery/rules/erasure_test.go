package rules

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func TestDecideErasure(t *testing.T) {
	var erasure Erasure
	rule := func(in *instance) outcome { return outcomeOf(DecideErasure(in.State, in.now, erasure)) }
	allAreErased := func(in *instance) {
		in.answer(1, 2)
		erasure = Erasure{OwnIsErased: true, OrphansAreErased: true, Replica: &record.Replica{LeaseClock: in.now.Lease}}
	}
	check(t, allAreErased, rule, []row[outcome]{
		{"no record is left", nil, permitted},
		{"no record is left with StaysListed", func(in *instance) {
			in.StaysListed = true
			erasure.HasFormerListing = true
		}, permitted},
		{"an orphan is left", func(in *instance) { erasure.OrphansAreErased = false }, permitted},
		{"unread_is_erased/an orphan", func(in *instance) {
			in.StaysListed = true
			erasure.OrphansAreErased = false
		}, unmet(UnreadIsErased)},
	})

	ownIsLeft := func(in *instance) {
		allAreErased(in)
		erasure.OwnIsErased = false
	}
	check(t, ownIsLeft, rule, []row[outcome]{
		{"it has no replica", func(in *instance) { erasure.Replica = nil }, permitted},
		{"the answer names every witness", func(in *instance) { in.answerFor(timing.WitnessesListed, 1, 2) }, permitted},
		{"accepting_erases", func(in *instance) { in.answerFor(timing.WitnessesListed-1, 1, 2) }, unmet(AcceptingErases)},
		{"accepting_erases/waiting makes the answer no later", func(in *instance) { in.wait(time.Hour) }, unmet(AcceptingErases)},
		{"unread_is_erased/the own record", func(in *instance) {
			in.StaysListed = true
			erasure.Replica = nil
		}, unmet(UnreadIsErased)},
		{"only the former process had StaysListed", func(in *instance) {
			in.answerFor(time.Hour, 1, 2)
			erasure.HasFormerListing = true
		}, unmet(UnreadIsErased)},
	})
}
