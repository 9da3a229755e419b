package plan

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPlan(t *testing.T) {
	type all = InstanceInfos
	var (
		voter   = InstanceInfo{Age: time.Hour, Voting: true, CaughtUp: true}
		silent  = InstanceInfo{Age: time.Hour, Voting: true, CaughtUp: true, Silent: true}
		suspect = InstanceInfo{Age: time.Hour, Voting: true, CaughtUp: true, Suspect: true}
		unknown = InstanceInfo{Voting: true, CaughtUp: true, Suspect: true}
		leaving = InstanceInfo{Age: time.Hour, Voting: true, CaughtUp: true, Leaving: true}
		drained = InstanceInfo{Age: time.Hour, Voting: true, CaughtUp: true, Retiring: true, Drained: true}
		ready   = InstanceInfo{Age: time.Hour, CaughtUp: true}
		behind  = InstanceInfo{Age: time.Hour}
		older   = InstanceInfo{Address: "older", Age: 3 * time.Minute}
		newer   = InstanceInfo{Address: "newer", Age: 2 * time.Minute}
		remote  = InstanceInfo{Address: "remote", Zone: "b", Age: time.Minute}
		apart   = InstanceInfo{Address: "apart", Machine: "b", Age: time.Minute}
	)
	young := func(m InstanceInfo) InstanceInfo { m.Age = 10 * time.Second; return m }
	outdated := func(m InstanceInfo) InstanceInfo { m.Outdated = true; return m }
	lessYoung := func(m InstanceInfo) InstanceInfo { m.Age = 40 * time.Second; return m }
	late := func(m InstanceInfo) InstanceInfo { m.Late = true; return m }
	crashed := func(m InstanceInfo) InstanceInfo {
		m.Crashes++
		m.InCrashLoop = m.Crashes > 1
		return m
	}
	on := func(kind StepKind, id uint64) []Step { return []Step{{Kind: kind, ID: id}} }
	invite := func(c InstanceInfo) []Step { return []Step{{Kind: StepInvite, Address: c.Address}} }
	older.Machine, newer.Machine = "a", "a"
	for _, tt := range []struct {
		name string
		s    Situation // the IDs count from 1, which leads, and all members are on machine a
		want []Step
	}{
		{"five voters suffice", Situation{Members: all{voter, voter, voter, voter, voter}, Candidates: all{newer}}, nil},
		{"the oldest is invited", Situation{Members: all{voter}, Candidates: all{newer, older}}, invite(older)},
		{"another zone is invited", Situation{Members: all{voter, voter, voter, voter, voter}, Candidates: all{apart, remote}}, invite(remote)},
		{"another machine is invited", Situation{Members: all{voter, voter, voter, voter, voter}, Candidates: all{newer, apart}}, invite(apart)},
		{"a newcomer displaces nobody", Situation{Members: all{voter, voter, voter, voter, voter}, Candidates: all{young(remote)}}, nil},
		{"the second gets no vote", Situation{Members: all{voter, ready}}, nil},
		{"nor does the fourth", Situation{Members: all{voter, voter, voter, ready}}, nil},
		{"newcomers get no majority", Situation{Members: all{voter, young(ready), young(ready)}}, nil},
		{"nor beside a voter of unknown age", Situation{Members: all{voter, voter, unknown, young(ready), young(ready)}}, nil},
		{"which delays no proven member", Situation{Members: all{voter, voter, unknown, ready, young(ready)}}, on(StepPromote, 4)},
		{"nor a fifth vote", Situation{Members: all{voter, voter, voter, unknown, young(ready)}}, on(StepPromote, 5)},
		{"nor the return to three voters", Situation{Members: all{unknown, young(ready), young(ready), behind}, RecentVoters: 3}, on(StepPromote, 2)},
		{"three voters stay three", Situation{Members: all{voter, leaving, young(voter), young(ready)}, RecentVoters: 3}, on(StepPromote, 4)},
		{"five stay five", Situation{Members: all{voter, voter, young(voter), young(voter), young(ready)}, RecentVoters: 5}, on(StepPromote, 5)},
		{"also while a newcomer leaves", Situation{Members: all{voter, young(voter), young(leaving), young(ready)}, RecentVoters: 3}, on(StepPromote, 4)},
		{"one voter returns to three", Situation{Members: all{voter, young(ready), young(ready)}, RecentVoters: 3}, on(StepPromote, 2)},
		{"which gives newcomers only two votes", Situation{Members: all{voter, young(voter), young(voter), young(ready), young(ready)}, RecentVoters: 3}, nil},
		{"and none once they crash", Situation{Members: all{voter, young(voter), crashed(young(voter))}, RecentVoters: 3}, on(StepRetire, 3)},
		{"even beside a proven voter that has crashed", Situation{Members: all{crashed(voter), crashed(young(voter)), crashed(young(voter))}, RecentVoters: 3}, on(StepRetire, 2)},
		{"or a voter in its first minute", Situation{Members: all{lessYoung(voter), crashed(young(voter)), crashed(young(voter))}, RecentVoters: 3}, on(StepRetire, 2)},
		{"unless that voter crashes too", Situation{Members: all{crashed(lessYoung(voter)), crashed(young(voter)), crashed(young(voter))}, RecentVoters: 3}, nil},
		{"the only vote leaves a process that has crashed", Situation{Members: all{crashed(voter), ready}}, on(StepPromote, 2)},
		{"or has crashed more often", Situation{Members: all{crashed(crashed(voter)), crashed(ready)}}, on(StepPromote, 2)},
		{"or more lately", Situation{Members: all{crashed(voter), {Age: time.Hour, CaughtUp: true, InCrashLoop: true}}}, on(StepPromote, 2)},
		{"but not as often", Situation{Members: all{crashed(voter), crashed(ready)}}, nil},
		{"and not for a newcomer", Situation{Members: all{crashed(voter), young(ready)}}, nil},
		{"unless it is in a crash loop", Situation{Members: all{crashed(crashed(voter)), young(ready)}}, on(StepPromote, 2)},
		{"one crash gives newcomers no majority", Situation{Members: all{crashed(voter), young(ready), young(ready)}}, nil},
		{"but takes no vote from them", Situation{Members: all{young(voter), crashed(ready)}}, nil},
		{"so rebooted pods get three votes", Situation{Members: all{young(voter), crashed(voter), young(ready)}, RecentVoters: 2}, on(StepPromote, 3)},
		{"a crash loop takes no only vote", Situation{Members: all{young(voter), crashed(crashed(ready))}}, nil},
		{"even before it has ever run for a minute", Situation{Members: all{young(voter), crashed(crashed(lessYoung(ready)))}}, nil},
		{"nor the vote of a rebooted pod", Situation{Members: all{young(voter), young(voter), crashed(crashed(voter))}, RecentVoters: 1}, nil},
		{"a crash costs no third vote", Situation{Members: all{voter, voter, crashed(voter)}}, nil},
		{"equals are no newcomers", Situation{Members: all{young(voter), young(ready), young(ready)}}, on(StepPromote, 2)},
		{"the proven votes first", Situation{Members: all{voter, young(ready), ready}}, on(StepPromote, 3)},
		{"a newcomer retires before it could block", Situation{Members: all{voter, leaving, young(voter), young(ready)}}, on(StepRetire, 3)},
		{"the younger newcomer retires first", Situation{Members: all{voter, {Age: 30 * time.Second, Voting: true, CaughtUp: true}, young(voter)}}, on(StepRetire, 3)},
		{"a newcomer succeeds the last", Situation{Members: all{leaving, young(ready)}}, on(StepPromote, 2)},
		{"but not while a proven one catches up", Situation{Members: all{leaving, young(ready), behind}}, nil},
		{"promotion needs the log", Situation{Members: all{voter, voter, behind, ready}}, on(StepPromote, 4)},
		{"an ended voter goes", Situation{Members: all{voter, voter, {Voting: true, Ended: true}}}, on(StepRemove, 3)},
		{"a drained voter goes", Situation{Members: all{voter, {Voting: true, Retiring: true, Drained: true}}}, on(StepRemove, 2)},
		{"but not while another voter is late", Situation{Members: all{voter, drained, voter, voter, late(suspect)}, Overdue: true}, nil},
		{"which goes first once it is silent", Situation{Members: all{voter, drained, voter, voter, late(silent), behind}}, on(StepRemove, 5)},
		{"a drained voter that is late itself goes", Situation{Members: all{voter, late(drained), voter}}, on(StepRemove, 2)},
		{"so does an overdue one", Situation{Members: all{voter, {Voting: true, Retiring: true, Drained: true, Overdue: true}, voter, late(suspect)}}, on(StepRemove, 2)},
		{"a silent non-voter goes", Situation{Members: all{voter, {Silent: true}}}, on(StepRemove, 2)},
		{"a silent voter stays", Situation{Members: all{voter, voter, silent}}, nil},
		{"a silent newcomer goes", Situation{Members: all{voter, voter, young(silent)}}, on(StepRemove, 3)},
		{"two silent voters go", Situation{Members: all{voter, voter, voter, silent, silent}}, on(StepRemove, 4)},
		{"a silent voter goes before its substitute votes", Situation{Members: all{voter, voter, silent, ready}}, on(StepRemove, 3)},
		{"a silent voter goes before a leaving one", Situation{Members: all{voter, voter, voter, leaving, silent, ready}}, on(StepRemove, 5)},
		{"the second of two voters retires", Situation{Members: all{voter, voter}}, on(StepRetire, 2)},
		{"but not while a third catches up", Situation{Members: all{voter, voter, behind}}, nil},
		{"unless that takes too long", Situation{Members: all{voter, voter, behind}, Overdue: true}, on(StepRetire, 2)},
		{"no vote moves while a voter is suspect", Situation{Members: all{voter, voter, voter, suspect, young(voter), ready}}, nil},
		{"a leaving voter awaits its substitute", Situation{Members: all{voter, leaving, behind}}, nil},
		{"a leaving voter stays while the quorum needs it", Situation{Members: all{voter, voter, leaving, suspect, suspect, ready}}, nil},
		{"but only then", Situation{Members: all{voter, voter, leaving, voter, suspect, ready}}, on(StepRetire, 3)},
		{"a leaving voter awaits an answer", Situation{Members: all{voter, leaving}, Unasked: true}, nil},
		{"an overdue voter retires", Situation{Members: all{voter, {Voting: true, Leaving: true, Overdue: true}, behind}}, on(StepRetire, 2)},
		{"the leader retires last", Situation{Members: all{leaving, leaving}}, on(StepRetire, 2)},
		{"one retires at a time", Situation{Members: all{voter, leaving, {Voting: true, Retiring: true}}}, nil},
		{"a new leader retires nobody by an old report", Situation{Members: all{young(voter), outdated(voter)}}, nil},
		{"even if it is in a hurry", Situation{Members: all{{Voting: true, Leaving: true, Overdue: true}, outdated(voter)}, Overdue: true}, nil},
		{"but waits for no report of a suspect", Situation{Members: all{voter, voter, leaving, voter, outdated(suspect), ready}}, on(StepRetire, 3)},
		{"the leader leaves no slots to a suspect", Situation{Members: all{young(voter), suspect}, Overdue: true}, nil},
		{"the last voter stops", Situation{Members: all{leaving}}, on(StepStop, 1)},
		{"an old ID retires", Situation{Members: all{voter, voter, voter}, HighestID: retirementAge + 2}, on(StepRetire, 1)},
		{"but not for a newcomer", Situation{Members: all{voter, young(ready)}, HighestID: retirementAge + 2}, nil},
		{"a sixth member goes", Situation{Members: all{voter, voter, voter, voter, voter, ready}}, on(StepRemove, 6)},
		{"a full zone gives up a vote", Situation{Members: all{voter, voter, voter, voter, voter, {Zone: "b", CaughtUp: true}}}, on(StepRetire, 5)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.s.Self = 1
			for i := range tt.s.Members {
				tt.s.Members[i].ID, tt.s.Members[i].Machine = uint64(i+1), "a"
			}
			tt.s.Classify()
			got := tt.s.Steps()
			for i := range got {
				got[i].Reason = ""
			}
			require.Equal(t, tt.want, got)
		})
	}
}

// Instances come and go on three machines. Each time the plan ends at the right voters, and on the way the newcomers
// could never block the quorum.
func TestPlanConverges(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := Situation{HighestID: 1, Members: InstanceInfos{{ID: 1, Address: "first", Age: time.Hour, Voting: true, CaughtUp: true}}}
		for round := range 8 {
			if m := &s.Members[random.IntN(len(s.Members))]; round%2 == 1 {
				m.Leaving = m.newcomer || len(s.Members.filter(InstanceInfo.isProven)) > 1
			} else {
				for i := range random.IntN(5) {
					machine := random.IntN(3)
					s.Candidates = append(s.Candidates, InstanceInfo{Address: fmt.Sprint(round, i), Zone: fmt.Sprint(machine / 2 * int(seed%2)),
						Machine: fmt.Sprint(machine), Age: []time.Duration{time.Second, time.Hour}[random.IntN(2)]})
				}
			}
			for steps := 0; s.takeStep(); steps++ {
				voters := s.Members.filter(InstanceInfo.isVoter)
				require.Less(t, steps, 40, "seed %d", seed)
				require.Greater(t, 2*len(voters.filter(InstanceInfo.isProven)), len(voters), "seed %d: %+v", seed, s)
			}
			all := slices.Concat(s.Members, s.Candidates)
			require.Len(t, s.Members, min(len(all), 5), "seed %d", seed)
			require.Len(t, s.Members.filter(InstanceInfo.isVoter), min((len(all)-1)|1, 2*len(all.filter(InstanceInfo.isProven))-1, 5), "seed %d", seed)
			require.Len(t, s.Roles().NonVoters, len(s.Members)-len(s.wantedVoters()), "seed %d", seed)
		}
	}
}

// takeStep applies the first step of the plan, and reports whether there was one.
func (s *Situation) takeStep() bool {
	s.Classify()
	steps := s.Steps()
	if len(steps) == 0 {
		return false
	}
	isTarget := func(m InstanceInfo) bool { return m.Address == steps[0].Address }
	switch i := slices.IndexFunc(s.Members, isTarget); steps[0].Kind {
	case StepInvite:
		m := s.Candidates.filter(isTarget)[0]
		s.HighestID++
		m.ID, m.CaughtUp = s.HighestID, true
		s.Members, s.Candidates = append(s.Members, m), slices.DeleteFunc(s.Candidates, isTarget)
	case StepPromote:
		s.Members[i].Voting = true
	case StepRetire:
		s.Members[i].Retiring, s.Members[i].Drained = true, true
	case StepRemove:
		if m := s.Members[i]; !m.Leaving {
			s.Candidates = append(s.Candidates, InstanceInfo{Address: m.Address, Zone: m.Zone, Machine: m.Machine, Age: m.Age})
		}
		s.Members = slices.Delete(s.Members, i, i+1)
	}
	return true
}
