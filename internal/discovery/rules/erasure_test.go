package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

func TestDecideErasure(t *testing.T) {
	var erasure Erasure
	rule := func(in *instance) outcome {
		erasure.AskedAt = in.List.AskedAt
		return outcomeOf(DecideErasure(in.State, erasure))
	}
	allAreErased := func(in *instance) {
		in.answer(1, 2)
		erasure = Erasure{OwnIsErased: true, OrphansAreErased: true, Own: RecordContents{HasReplica: true, WrittenAt: in.now.Uptime}}
	}
	check(t, allAreErased, rule, []row[outcome]{
		{"no record is left", nil, permitted},
		{"no record is left with StaysListed", func(in *instance) {
			in.StaysListed = true
			erasure.Own.HasFormerListing = true
		}, permitted},
		{"the answer names every witness of an orphan", func(in *instance) {
			in.answerFor(timing.WitnessesListed, 1, 2)
			erasure.OrphansAreErased = false
		}, permitted},
		{"accepting_erases/an orphan", func(in *instance) {
			in.answerFor(timing.WitnessesListed-1, 1, 2)
			erasure.OrphansAreErased = false
		}, unmet(AcceptingErases)},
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
		{"it has no replica", func(in *instance) { erasure.Own.HasReplica = false }, permitted},
		{"the answer names every witness", func(in *instance) { in.answerFor(timing.WitnessesListed, 1, 2) }, permitted},
		{"accepting_erases", func(in *instance) { in.answerFor(timing.WitnessesListed-1, 1, 2) }, unmet(AcceptingErases)},
		{"accepting_erases/waiting makes the answer no later", func(in *instance) { in.wait(time.Hour) }, unmet(AcceptingErases)},
		{"unread_is_erased/the own record", func(in *instance) {
			in.StaysListed = true
			erasure.Own.HasReplica = false
		}, unmet(UnreadIsErased)},
		{"only the former process had StaysListed", func(in *instance) {
			in.answerFor(time.Hour, 1, 2)
			erasure.Own.HasFormerListing = true
		}, unmet(UnreadIsErased)},
	})
}

func TestContentsOfFormerRecord(t *testing.T) {
	owner := record.Owner{Boot: "boot"}
	withReplica := &record.Record{Owner: owner, Replica: &record.Replica{}}
	withListing := &record.Record{Owner: owner, Replica: &record.Replica{}, Listing: &record.Listing{}}
	for _, tt := range []struct {
		name   string
		record *record.Record
		boot   string
		want   RecordContents
	}{
		{"no record", nil, "boot", RecordContents{}},
		{"no replica", &record.Record{Owner: owner, Listing: &record.Listing{}}, "boot", RecordContents{}},
		{"a replica", withReplica, "boot", RecordContents{HasReplica: true, WrittenAt: time.Second}},
		{"a listing", withListing, "boot", RecordContents{HasReplica: true, HasFormerListing: true, WrittenAt: time.Second}},
		{"after a reboot", withListing, "next boot", RecordContents{}},
		{"only this process lacks the boot ID", withReplica, "", RecordContents{HasReplica: true, WrittenAt: time.Second}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.want, ContentsOfFormerRecord(tt.record, tt.boot, time.Second))
		})
	}
}

func TestMustEraseOrphan(t *testing.T) {
	const ownNamespace = 1
	owner := record.Owner{Cluster: "app", Address: "10.0.0.1:7100"}
	for _, tt := range []struct {
		name   string
		change func(r *record.Record)
		want   bool
	}{
		{"the same pod at another address", func(*record.Record) {}, true},
		{"no replica", func(r *record.Record) { r.Replica = nil }, false},
		{"no listing at another address", func(r *record.Record) { r.Listing = nil }, false},
		{"no listing at the same address", func(r *record.Record) {
			r.Listing = nil
			r.Owner.Address = owner.Address
		}, true},
		{"another pod", func(r *record.Record) { r.Listing.NetNamespace++ }, false},
		{"another cluster", func(r *record.Record) { r.Owner.Cluster = "other" }, false},
		{"another port", func(r *record.Record) { r.Owner.Address = "[fd00::1]:7101" }, false},
		{"another pod at the same address", func(r *record.Record) {
			r.Listing.NetNamespace++
			r.Owner.Address = owner.Address
		}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := &record.Record{
				Owner:   record.Owner{Cluster: "app", Address: "[fd00::1]:7100"},
				Replica: &record.Replica{},
				Listing: &record.Listing{NetNamespace: ownNamespace},
			}
			tt.change(r)
			require.Equal(t, tt.want, MustEraseOrphan(r, owner, ownNamespace))
		})
	}
	require.False(t, MustEraseOrphan(nil, owner, ownNamespace))
}
