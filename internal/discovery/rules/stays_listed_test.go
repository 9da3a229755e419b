package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

const namespace = 7

func hasTheOption(in *instance) {
	in.StaysListed = true
	in.NetNamespace = namespace
	in.findRecord(time.Hour)
}

// inherit passes on the listing of a former process. Host 2 is listed, and has refused a connection.
func (in *instance) inherit(listedFor time.Duration) {
	in.InheritListing(&record.Listing{NetNamespace: namespace, Since: in.Resumption().LeaseClock - listedFor})
	in.answer(1, 2)
	in.Resumption().ListedAt = in.now.Uptime
	in.PeerAt(addr(2)).TriedAt = in.now.Uptime
}

func TestProofByStaysListed(t *testing.T) {
	noListing := unmet(SandboxIsOfReplica)
	check(t, hasTheOption, resumptionBy(proveByStaysListed), []row[outcome]{
		{"it needs no witness", func(in *instance) { in.inherit(timing.MaxAnswerAge) }, permitted},
		{"listed_in_caches", func(in *instance) { in.inherit(timing.MaxAnswerAge - 1) }, unmet(ListedInCaches)},
		{"sandbox_is_same", func(in *instance) {
			in.NetNamespace++
			in.inherit(time.Hour)
		}, noListing},
		{"sandbox_is_same/and known", func(in *instance) {
			in.NetNamespace = 0
			in.inherit(time.Hour)
		}, unmet(SandboxIsSame)},
		{"sandbox_is_of_replica", func(in *instance) { in.inherit(-time.Minute) }, noListing}, // a process in the gap began the listing
		{"sandbox_is_of_replica/no listing has begun", func(in *instance) {
			in.inherit(time.Hour)
			in.Listing = nil
		}, noListing},
		{"all_declare/this process", func(in *instance) {
			in.StaysListed = false
			in.inherit(time.Hour)
		}, unmet(AllDeclare)},
		{"all_declare/the former process", func(in *instance) {
			in.InheritListing(nil)
			in.answer(1)
		}, noListing},
		{"an answer has lacked it before it read the record", func(in *instance) {
			in.answer(2)
			in.inherit(time.Hour)
		}, noListing},
	})
}

func TestSignsAgainstStaysListed(t *testing.T) {
	hasTheProof := func(in *instance) {
		hasTheOption(in)
		in.inherit(time.Hour)
	}
	check(t, hasTheProof, resumptionBy(proveByStaysListed), []row[outcome]{
		{"an answer has lacked it", func(in *instance) {
			in.answer(2)
			in.answer(1, 2)
		}, unmet(SandboxIsOfReplica)},
		{"it has a backup", func(in *instance) { in.HasBackup = true }, unmet(NoBackupWaits)},
		{"another instance has a backup", func(in *instance) { in.from(2).WantsRestore = true }, unmet(NoBackupWaits)},
		{"an instance follows another cluster", func(in *instance) { in.from(2).Cluster = proposedBy(2, 2) }, unmet(NoOtherCluster, 2)},
		{"an instance resumes another cluster", func(in *instance) { in.from(2).Recorded = "another" }, unmet(NoOtherCluster, 2)},
		{"an instance resumes the same cluster", func(in *instance) { in.from(2).Recorded = recorded.ID }, permitted},
		{"an instance knows no cluster", func(in *instance) { in.from(2) }, permitted},
		{"unlisted instances do not count", func(in *instance) {
			in.from(9).WantsRestore = true
			in.from(9).Recorded = "another"
		}, permitted},
		{"an address was not tried", func(in *instance) { in.answerFor(times.Response-1, 1, 3) }, unmet(OthersHadTime)},
		{"the first exchange is under way", func(in *instance) { in.PeerAt(addr(2)).TriedAt = 0 }, unmet(OthersHadTime)},
		{"a dead machine has had its time", func(in *instance) { in.answerFor(times.Response, 1, 3) }, permitted},
	})
}

func TestListingToRecord(t *testing.T) {
	in := newInstance()
	in.Listing = &record.Listing{NetNamespace: namespace}
	require.Same(t, in.Listing, ListingToRecord(in.State, false /* isResuming */))
	in.Leaving = true
	require.Nil(t, ListingToRecord(in.State, false /* isResuming */))
	require.Same(t, in.Listing, ListingToRecord(in.State, true /* isResuming */), "the program may have failed at its start")
}
