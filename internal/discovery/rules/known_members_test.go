package rules

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

func TestMembersToRecord(t *testing.T) {
	type recorded struct{ members, promises []string }
	rule := func(in *instance) (r recorded) {
		known := MembersToRecord(in.State, in.now.Uptime)
		if known == nil {
			return r
		}
		for _, m := range known.Members {
			r.members = append(r.members, m.Address)
		}
		r.promises = slices.Sorted(maps.Keys(known.Promises))
		return r
	}
	check(t, func(in *instance) { in.answer(1, 2) }, rule, []row[recorded]{
		{"it knows nobody", nil, recorded{}},
		{"it has only made a promise", func(in *instance) { in.promise(2, "restarted") }, recorded{promises: addrs(2)}},
		{"another member may resume", func(in *instance) { in.follow(clusterOf(1, 1, 1, 2)) }, recorded{addrs(1, 2), addrs(2)}},
		{"StaysListed needs no promise", func(in *instance) {
			in.StaysListed = true
			in.follow(clusterOf(1, 1, 1, 2))
		}, recorded{members: addrs(1, 2)}},
	})
}

func TestTimeSinceRecord(t *testing.T) {
	written := time.Unix(1e9, 0)
	r := &record.Record{
		Owner: record.Owner{Boot: "boot"},
		Known: &record.KnownMembers{LeaseClock: time.Minute, Clock: written.UnixMilli()},
	}
	now := state.Time{Lease: time.Minute + time.Second, Wall: written.Add(time.Hour)}
	require.Equal(t, time.Second, TimeSinceRecord(r, "boot", now), "the wall clock may have jumped")
	require.Equal(t, time.Hour, TimeSinceRecord(r, "next boot", now), "the lease clock has started again")
}
