package exchange

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
)

// The golden files have every key that the release in their name sends. They are never regenerated.

func TestGoldenMessage(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	c := &report.Cluster{ID: "founding", Start: at.UnixMilli(), Version: 1, Members: []report.Member{{ID: 2, Address: "a:1", Voting: true}}}
	sum := &report.Summary{
		ClusterID: "cluster", Level: 3, Errors: map[uint64]string{4: "error"},
		Health: locktype.Health{
			Level: locktype.HealthDegraded, Summary: "summary", Since: at, Voters: 5, Reachable: 6, Spare: 7,
			Replicas: []locktype.ReplicaHealth{{ID: 8, Address: "b:1", Reachable: true, LastContact: at}},
		},
		Groups: []locktype.GroupStatus{{Leader: 9, Term: 10, Applied: 11, Locks: 12, Token: 1<<60 + 1, Waiting: 13, Grants: 14, Queued: 15, Snapshot: 16, SnapshotAt: at}},
	}
	testenv.RequireReleasedJSON(t, "testdata/message-6691710f.json", Message{
		Report: &report.Report{
			Instance: "sender", Seq: 17, Revision: 18, Address: "c:1", Zone: "zone", Uptime: time.Hour, Groups: 19, Level: 20,
			Leaving: true, Available: true, CannotFound: true, Cluster: c,
			Replica: &report.ReplicaState{
				ID: 21, Retiring: true, Drained: true, Summary: sum,
				RaftState: report.RaftState{Ready: true, Quorum: true, Leader: 22, Voters: map[uint64]string{23: "d:1"}},
			},
			Sightings: map[uint64]report.Sighting{24: {Age: time.Minute, List: "member's digest", Ended: true}},
			List:      "digest", ListSize: 25, Quiet: time.Second, Obstacle: "obstacle", Waiting: "waiting",
		},
		ListsYou:   true,
		Proposal:   &report.Proposal{Cluster: c, Instance: "receiver", Revision: 26, Grace: 27 * time.Second},
		Invitation: &Invitation{Replica: 28, DiskID: peer.DiskID{0: 0xab, 15: 0xcd}},
		Retire:     29,
		Promote:    30,
		Link:       &LinkRequest{Cluster: "founding", Address: "e:1"},
		Call:       json.RawMessage(`{}`),
		Refusal:    "refusal",
		Carryover:  new(backup.Carryover), // even an empty one means that the proposal is accepted
	})
}

func TestGoldenCarryover(t *testing.T) {
	testenv.RequireReleasedJSON(t, "testdata/carryover-6691710f.json", backup.Carryover{
		Token:  1<<60 + 1,
		Ticks:  map[string]wire.JobRecord{"job": {Job: "job", Tick: 1<<60 + 2, At: 1767323045000}},
		Delays: map[string]time.Duration{"lock": time.Minute},
	})
}
