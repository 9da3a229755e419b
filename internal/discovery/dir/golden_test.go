package dir

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestGoldenRecord(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/record-1.json", record.Record{
		Format: recordFormat, Owner: record.Owner{Boot: "boot", Cluster: "name", Groups: 2, Address: "a:1"}, Stamp: "stamp", Age: 3, Keys: []string{"key"},
		Replica: &record.Replica{ID: 4, Cluster: reporttest.ClusterOf(5, 6, 4), Manifest: "manifest", List: "digest", Attempts: 7, LeaseClock: 8, Clock: 9},
	})
}

func TestGoldenKnownMembers(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/known-members-1.json", record.KnownMembers{
		Members: []record.KnownMember{{Cluster: *reporttest.ClusterOf(1, 2), ID: 3, Address: "a:1", Age: 4}}, LeaseClock: 5, Clock: 6,
	})
}

func TestGoldenListing(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/listing-1.json", record.Record{
		Crashes: 1, Listing: &record.Listing{NetNamespace: 2, Since: 3}, Replica: &record.Replica{RanFor: 4, Opening: "flag"},
	})
}

func TestGoldenPromises(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/promises-1.json", record.KnownMembers{Promises: map[string]time.Duration{"a:1": 2}, LeaseClock: 3, Clock: 4})
}

func TestGoldenMissingMember(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/missing-member-1.json", record.KnownMember{MissingFor: 1})
}
