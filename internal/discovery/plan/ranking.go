package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// An InstanceInfo is what the leader knows of a member, or of a candidate: an instance that could host one.
type InstanceInfo struct {
	ID                     uint64 // 0 for a candidate
	Address, Zone, Machine string

	Age         time.Duration // in its latest report; 0 if there is none
	ReportAge   time.Duration // the time since that report
	newcomer    bool
	Crashes     int // see report.Crashes
	InCrashLoop bool

	Voting   bool // it votes in every group
	CaughtUp bool
	Suspect  bool // it has not responded lately, but may only be restarting
	Late     bool // it votes, and has sent no Raft message for an election timeout; it soon responds or becomes Silent
	Silent   bool // it does not respond
	Ended    bool // it will never respond: its address is unlisted or answers without it, or some group has removed it
	Leaving  bool // its instance is shutting down
	Overdue  bool // and has waited long enough for a substitute
	Retiring bool
	Drained  bool
	Outdated bool // its report does not name this leader yet, so an earlier leader may have retired it since
}

func (m InstanceInfo) stays() bool      { return !m.Silent && !m.Ended && !m.Leaving && !m.Retiring }
func (m InstanceInfo) isVoter() bool    { return m.Voting }
func (m InstanceInfo) isProven() bool   { return !m.newcomer }
func (m InstanceInfo) isNewcomer() bool { return m.newcomer }

// InstanceInfos is a list of members or candidates.
type InstanceInfos []InstanceInfo

func (all InstanceInfos) filter(match func(InstanceInfo) bool) InstanceInfos {
	return slices.DeleteFunc(slices.Clone(all), func(m InstanceInfo) bool { return !match(m) })
}

// Has reports whether any of the instances matches.
func (all InstanceInfos) Has(match func(InstanceInfo) bool) bool {
	return slices.ContainsFunc(all, match)
}

func (all InstanceInfos) ids() (ids []uint64) {
	for _, m := range all {
		ids = append(ids, m.ID)
	}
	return ids
}

// trusted leaves out the newcomers that have already crashed, since they probably run a bad version. But if every
// instance crashes within its first minute, the oldest is no better than the others, and must not get the only vote.
func (all InstanceInfos) trusted() InstanceInfos {
	hasHealthyInstance := all.Has(func(m InstanceInfo) bool { return m.Crashes == 0 || m.Age >= timing.ProvenAge })
	if !hasHealthyInstance {
		return all
	}
	return all.filter(func(m InstanceInfo) bool { return m.isProven() || m.Crashes == 0 })
}

// oldestAge returns the age beside which younger instances are newcomers. The age of an instance outlasts its crashes,
// so an instance that keeps crashing would get the only vote. After a single crash it may keep the vote that it has,
// but must not take the vote of a healthy voter.
func (all InstanceInfos) oldestAge() (oldest time.Duration) {
	hasHealthyVoter := all.Has(func(m InstanceInfo) bool { return m.Voting && m.Crashes == 0 })
	for _, m := range all {
		defersToHealthyVoter := m.Crashes > 0 && hasHealthyVoter
		if !m.InCrashLoop && !defersToHealthyVoter {
			oldest = max(oldest, m.Age+m.ReportAge)
		}
	}
	return oldest
}

// markNewcomers marks the instances that are not proven beside one of the given age. The ratio makes equals of instances
// that have started together. Each is judged as of its report, so that silence changes nothing.
func (all InstanceInfos) markNewcomers(oldest time.Duration) {
	for i, m := range all {
		all[i].newcomer = m.Age != 0 && m.Age < min(timing.ProvenAge, (oldest-m.ReportAge)*2/3)
	}
}

// best returns up to n instances, in the order in which they should vote. The present roles break ties, so that the
// choice is stable.
func (all InstanceInfos) best(n int) (chosen InstanceInfos) {
	inZone := make(map[string]int)
	onMachine := make(map[[2]string]int)
	machine := func(m InstanceInfo) [2]string { return [2]string{m.Zone, cmp.Or(m.Machine, m.Address)} }
	for rest := slices.Clone(all); len(rest) > 0 && len(chosen) < n; {
		next := slices.MinFunc(rest, func(a, b InstanceInfo) int {
			return cmp.Or(prefer(a.isProven(), b.isProven()),
				cmp.Compare(inZone[a.Zone], inZone[b.Zone]), cmp.Compare(onMachine[machine(a)], onMachine[machine(b)]),
				cmp.Compare(a.Crashes, b.Crashes),
				prefer(a.Voting, b.Voting), prefer(a.CaughtUp, b.CaughtUp), prefer(a.ID != 0, b.ID != 0), prefer(!a.Suspect, !b.Suspect),
				cmp.Compare(b.Age+b.ReportAge, a.Age+a.ReportAge))
		})
		inZone[next.Zone]++
		onMachine[machine(next)]++
		chosen = append(chosen, next)
		rest = slices.DeleteFunc(rest, func(m InstanceInfo) bool { return m == next })
	}
	return chosen
}

// prefer orders true before false.
func prefer(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
