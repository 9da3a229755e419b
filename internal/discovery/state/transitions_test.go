package state

import (
	"cmp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

var (
	addr         = reporttest.Addr
	clusterOf    = reporttest.ClusterOf
	voterReport  = reporttest.VoterReport
	leaderReport = reporttest.LeaderReport

	times = timing.Derive(&proc.Env{Config: proc.Config{ElectionTimeout: time.Second}})
	now   = Time{Uptime: time.Hour}
	own   = clusterOf(1, 1, 1, 2)
	other = clusterOf(2, 1, 3)
)

// inPhase returns the state of host 1, which is the founder of its cluster. From Starting on, it hosts a replica.
func inPhase(p Phase) *State {
	s := New(Config{Times: times})
	s.SetAddress(now, addr(1))
	steps := []func(){
		func() { s.BeginResuming(&record.Replica{ID: 1, Cluster: own}) },
		func() { s.Propose(now, own) },
		func() {
			s.CompleteFounding()
			s.StartReplica(report.FounderID)
		},
		func() { s.Learn(now, leaderReport(own, 2)) },
	}
	for i := 0; s.Phase() != p; i++ {
		steps[i]()
	}
	return s
}

// This is the table "All transitions" of docs/design/discovery.md, without the rules that guard the transitions.
func TestTransitions(t *testing.T) {
	type moves map[Phase]Phase // a phase that is missing stays
	always := func(p Phase) moves {
		return moves{Searching: p, Resuming: p, Proposing: p, Starting: p, Established: p}
	}
	for _, tt := range []struct {
		name  string
		event func(s *State)
		want  moves
	}{
		{"finds a record", func(s *State) { s.BeginResuming(new(record.Replica)) }, moves{Searching: Resuming}},
		{"gets a proof", func(s *State) { s.Resume(now) }, moves{Resuming: Established}},
		{"gives up resuming", (*State).GiveUpResuming, moves{Resuming: Searching}},
		{"proposes", func(s *State) { s.Propose(now, other) }, always(Proposing)},
		{"completes a founding", (*State).CompleteFounding, moves{Proposing: Starting}},
		{"gives up a founding", (*State).GiveUpFounding, moves{Proposing: Starting}},
		{"accepts", func(s *State) { s.Accept(now, other) }, always(Starting)},
		{"adopts", func(s *State) { s.Adopt(now, other) }, always(Starting)},
		{"sees its cluster run", func(s *State) { s.Learn(now, leaderReport(own, 2)) }, moves{Starting: Established}},
		{"sees another cluster run", func(s *State) { s.Learn(now, leaderReport(other, 3)) }, nil},
		{"sees no quorum", func(s *State) { s.Learn(now, voterReport(own, 2)) }, nil},
		{"abandons", func(s *State) { s.Abandon(now) }, always(Searching)},
		{"its cluster is replaced", func(s *State) { s.NoteReplaced(now, own) }, moves{Proposing: Searching, Starting: Searching, Established: Searching}},
		{"another cluster is replaced", func(s *State) { s.NoteReplaced(now, other) }, nil},
		{"moves", func(s *State) { s.SetAddress(now, addr(9)) }, moves{Resuming: Searching, Proposing: Searching, Starting: Searching}},
	} {
		for _, from := range []Phase{Searching, Resuming, Proposing, Starting, Established} {
			t.Run(tt.name+"/"+string(from), func(t *testing.T) {
				s := inPhase(from)
				before := *s
				tt.event(s)
				require.Equal(t, cmp.Or(tt.want[from], from), s.Phase())
				require.Equal(t, s.Phase() == Resuming, s.Resumption() != nil)
				require.Equal(t, s.Phase() == Searching || s.Phase() == Resuming, s.Cluster() == nil)
				if s.Cluster() != before.Cluster() {
					require.Greater(t, s.Revision(), before.Revision(), "pending proposals must be refused")
					require.Greater(t, s.Generation(), before.Generation(), "the sessions must end")
					require.False(t, s.RunsReplica())
				} else if s.Cluster() != nil {
					require.Equal(t, before.Generation(), s.Generation(), "the sessions must go on")
				}
			})
		}
	}
}

func TestClusterIsReportedAsReplaced(t *testing.T) {
	failed := reporttest.ProposedBy(3, 4)
	for _, tt := range []struct {
		name  string
		from  Phase
		enter func(s *State) // the other cluster
		want  string
	}{
		{"by an instance that has accepted", Established, func(s *State) { s.Accept(now, other) }, own.ID},
		{"by the founder", Established, func(s *State) {
			s.Propose(now, other)
			s.CompleteFounding()
		}, own.ID},
		{"after a failed proposal", Established, func(s *State) {
			s.Accept(now, failed)
			s.Accept(now, other)
		}, own.ID},
		{"not after an adoption", Established, func(s *State) {
			s.Accept(now, failed)
			s.Adopt(now, other)
		}, ""},
		{"not if it never ran", Starting, func(s *State) { s.Accept(now, other) }, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := inPhase(tt.from)
			tt.enter(s)
			require.Empty(t, s.Replaced(), "the new cluster may never run")
			require.True(t, s.Learn(now, leaderReport(other, 3)))
			require.Equal(t, tt.want, s.Replaced())
		})
	}
}

func TestReplicaStops(t *testing.T) {
	for _, tt := range []struct {
		name  string
		event func(s *State)
		cause error
	}{
		{"when it is removed", func(s *State) { s.SetMembers(now, clusterOf(1, 2, 2)) }, errs.ErrRemoved},
		{"not when another replica is removed", func(s *State) { s.SetMembers(now, clusterOf(1, 2, 1)) }, nil},
		{"at a move", func(s *State) { s.SetAddress(now, addr(9)) }, ErrAbandoned},
		// A removal would delete the directory, whose state the new cluster takes over.
		{"without a removal, for a new cluster", func(s *State) { s.Accept(now, other) }, ErrAbandoned},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := inPhase(Established)
			s.UpdateReplica(now, s.Replica(), report.RaftState{Quorum: true})
			tt.event(s)
			require.Equal(t, tt.cause, s.Replica().StopCause())
			r := report.Report{Cluster: s.Cluster(), Replica: s.ReplicaState(now)}
			require.Equal(t, tt.cause == nil, r.HasQuorum())
		})
	}
}

func TestOnlyAChangeRaisesTheRevision(t *testing.T) {
	view := func(v report.RaftState) func(*State) bool {
		return func(s *State) bool { return s.UpdateReplica(now, s.Replica(), v) }
	}
	for name, event := range map[string]func(s *State) (hasChanged bool){
		"an answer": func(s *State) bool { return s.RecordAnswer(now, reporttest.Addrs(1), nil, now.Uptime) },
		"a promise": func(s *State) bool {
			return s.MakePromise(now, &report.Report{Instance: "restarted", Address: addr(2), Resuming: true})
		},
		"new members":                func(s *State) bool { return s.Learn(now, voterReport(clusterOf(1, 2, 1, 2, 3), 3)) },
		"the replica is ready":       view(report.RaftState{Ready: true}),
		"the replica has a quorum":   view(report.RaftState{Quorum: true}),
		"the replica has a leader":   view(report.RaftState{Leader: 2}),
		"the replica has new voters": view(report.RaftState{Voters: own.Voters()}),
	} {
		t.Run(name, func(t *testing.T) {
			s := inPhase(Established)
			for _, isNews := range []bool{true, false} {
				before := s.Revision()
				require.Equal(t, isNews, event(s))
				require.Equal(t, isNews, s.Revision() > before)
			}
		})
	}
}

func TestMoveKeepsTheClusterOfAnotherFounder(t *testing.T) {
	s := inPhase(Searching)
	s.Accept(now, reporttest.ProposedBy(2, 3))
	s.SetAddress(now, addr(9))
	require.Equal(t, Starting, s.Phase())
	require.Equal(t, reporttest.Addrs(3), s.Sightings.Addresses())
}

func TestMoveLeavesNothingAtTheOldAddress(t *testing.T) {
	s := inPhase(Starting)
	s.Listing = new(record.Listing)
	s.SetAddress(now, addr(9))
	require.Nil(t, s.Listing)
	require.NotContains(t, s.Sightings.Addresses(), addr(1), "its cluster never ran")
}

func TestFounderReportsItsVoterWhileItProposes(t *testing.T) {
	s := inPhase(Proposing)
	require.Equal(t, &report.ReplicaState{ID: report.FounderID}, s.ReplicaState(now))
	s.GiveUpFounding()
	require.Nil(t, s.ReplicaState(now))
}

func TestStalledReplicaReportsNoQuorum(t *testing.T) {
	s := inPhase(Established)
	s.UpdateReplica(now, s.Replica(), report.RaftState{Quorum: true})
	require.True(t, s.ReplicaState(Time{Uptime: now.Uptime + times.Unreachable}).Quorum)
	require.False(t, s.ReplicaState(Time{Uptime: now.Uptime + times.Unreachable + 1}).Quorum)
}

func TestReplicaMayReportWhileItStops(t *testing.T) {
	s := inPhase(Established)
	s.Abandon(now)
	s.UpdateReplica(now, s.Replica(), leaderReport(own, 1).Replica.RaftState)
	require.Nil(t, s.ReplicaState(now))
}
