package record

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

func TestWhichRecordMayStayOnAFullVolume(t *testing.T) {
	newRecord := func() *Record {
		return &Record{
			Owner:   Owner{Address: "a"},
			Replica: &Replica{ID: 1, Cluster: &report.Cluster{ID: "c"}},
			Listing: &Listing{NetNamespace: 1, Since: time.Second},
		}
	}
	later := newRecord()
	later.Replica.LeaseClock = time.Hour
	require.True(t, newRecord().IsImpliedBy(later))
	require.False(t, (*Record)(nil).IsImpliedBy(later))

	for name, change := range map[string]func(*Record){
		"the replica has failed":     func(r *Record) { r.Replica = nil },
		"another replica":            func(r *Record) { r.Replica.ID++ },
		"another cluster":            func(r *Record) { r.Replica.Cluster.ID = "d" },
		"another address":            func(r *Record) { r.Owner.Address = "b" },
		"the address was not listed": func(r *Record) { r.Listing = nil },
		"it was listed again":        func(r *Record) { r.Listing.Since++ },
	} {
		later := newRecord()
		change(later)
		require.False(t, newRecord().IsImpliedBy(later), name)
	}
}
