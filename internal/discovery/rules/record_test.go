package rules

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
)

func TestDecideRecord(t *testing.T) {
	type found struct {
		record record.Record
		owner  record.Owner
		stamp  string
	}
	for _, tt := range []struct {
		name   string
		change func(f *found)
		want   outcome
	}{
		{"a restart", func(f *found) {}, permitted},
		{"boot_is_same", func(f *found) { f.owner.Boot = "another" }, unmet(BootIsSame)},
		{"boot_is_same/and known", func(f *found) {
			f.owner.Boot = ""
			f.record.Owner.Boot = ""
		}, unmet(BootIsSame)},
		{"another address", func(f *found) { f.owner.Address = addr(2) }, unmet(OwnerIsSame)},
		{"another Cluster", func(f *found) { f.owner.Cluster = "another" }, unmet(OwnerIsSame)},
		{"other Groups", func(f *found) { f.owner.Groups = 2 }, unmet(OwnerIsSame)},
		{"copy_is_refused", func(f *found) { f.stamp = "a copy" }, unmet(CopyIsRefused)},
		{"copy_is_refused/without a stamp", func(f *found) {
			f.stamp = ""
			f.record.Stamp = ""
		}, unmet(CopyIsRefused)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			owner := record.Owner{Boot: "boot", Cluster: "app", Groups: 1, Address: addr(1)}
			f := found{record.Record{Owner: owner, Stamp: "stamp"}, owner, "stamp"}
			tt.change(&f)
			require.Equal(t, tt.want, outcomeOf(DecideRecord(&f.record, f.owner, f.stamp)))
		})
	}
}

func TestDecideRecordedReplica(t *testing.T) {
	ran := &record.Replica{Cluster: recorded, Manifest: "manifest"}
	wasOpening := &record.Replica{Cluster: recorded, Manifest: "manifest", Opening: "flag"}
	intact := ReplicaFiles{Manifest: "manifest", Flag: "flag", AreUnchanged: true}
	for _, tt := range []struct {
		name    string
		replica *record.Replica
		files   ReplicaFiles
		want    outcome
	}{
		{"the files are intact", ran, intact, permitted},
		{"the record has no replica", nil, intact, unmet(ClusterHasRun)},
		{"the replica has no cluster", &record.Replica{Manifest: "manifest"}, intact, unmet(CopyIsRefused)},
		{"copy_is_refused/of the replica", ran, ReplicaFiles{Manifest: "a copy", Flag: "flag", AreUnchanged: true}, unmet(CopyIsRefused)},
		{"copy_is_refused/of one file", ran, ReplicaFiles{Manifest: "manifest", Flag: "flag"}, unmet(CopyIsRefused)},
		{"opening has changed the manifest", wasOpening, ReplicaFiles{Manifest: "later", Flag: "flag", AreUnchanged: true}, permitted},
		{"copy_is_refused/while opening", wasOpening, ReplicaFiles{Manifest: "manifest", Flag: "a copy", AreUnchanged: true}, unmet(CopyIsRefused)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			require.Equal(t, tt.want, outcomeOf(DecideRecordedReplica(tt.replica, tt.files)))
		})
	}
}
