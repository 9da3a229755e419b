package discovery

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// An instanceInfo is what the leader knows of a member, or of a candidate: an instance that could host one.
type instanceInfo struct {
	id                     uint64 // 0 for a candidate
	address, zone, machine string

	age       time.Duration // in its latest report; 0 if there is none
	reportAge time.Duration // the time since that report
	newcomer  bool
	crashes   int  // see report.Crashes
	needsVote bool // see report.NeedsVote

	voting   bool // it votes in every group
	caughtUp bool
	suspect  bool // it has not responded lately, but may only be restarting
	silent   bool // it does not respond
	ended    bool // it will never respond: its address is unlisted or answers without it, or some group has removed it
	leaving  bool // its instance is shutting down
	overdue  bool // and has waited long enough for a substitute
	retiring bool
	drained  bool
}

func (m instanceInfo) stays() bool      { return !m.silent && !m.ended && !m.leaving && !m.retiring }
func (m instanceInfo) isVoter() bool    { return m.voting }
func (m instanceInfo) isProven() bool   { return !m.newcomer }
func (m instanceInfo) isNewcomer() bool { return m.newcomer }

// isTrusted is false for a newcomer that has already crashed, since it probably runs a bad version.
func (m instanceInfo) isTrusted() bool { return m.isProven() || m.crashes == 0 }

type instanceInfos []instanceInfo

func (all instanceInfos) filter(match func(instanceInfo) bool) instanceInfos {
	return slices.DeleteFunc(slices.Clone(all), func(m instanceInfo) bool { return !match(m) })
}

func (all instanceInfos) has(match func(instanceInfo) bool) bool {
	return slices.ContainsFunc(all, match)
}

func (all instanceInfos) ids() (ids []uint64) {
	for _, m := range all {
		ids = append(ids, m.id)
	}
	return ids
}

// markNewcomers marks the instances that are not proven beside one of the given age. The ratio makes equals of instances
// that have started together. Each is judged as of its report, so that silence changes nothing.
func (all instanceInfos) markNewcomers(oldest time.Duration) {
	for i, m := range all {
		all[i].newcomer = m.age != 0 && m.age < min(timing.ProvenAge, (oldest-m.reportAge)*2/3)
	}
}

// best returns up to n instances, in the order in which they should vote. The present roles break ties, so that the
// choice is stable.
func (all instanceInfos) best(n int) (chosen instanceInfos) {
	inZone, onMachine := make(map[string]int), make(map[[2]string]int)
	machine := func(m instanceInfo) [2]string { return [2]string{m.zone, cmp.Or(m.machine, m.address)} }
	for rest := slices.Clone(all); len(rest) > 0 && len(chosen) < n; {
		next := slices.MinFunc(rest, func(a, b instanceInfo) int {
			return cmp.Or(prefer(a.isProven(), b.isProven()),
				cmp.Compare(inZone[a.zone], inZone[b.zone]), cmp.Compare(onMachine[machine(a)], onMachine[machine(b)]),
				cmp.Compare(a.crashes, b.crashes),
				prefer(a.voting, b.voting), prefer(a.caughtUp, b.caughtUp), prefer(a.id != 0, b.id != 0), prefer(!a.suspect, !b.suspect),
				cmp.Compare(b.age+b.reportAge, a.age+a.reportAge))
		})
		inZone[next.zone]++
		onMachine[machine(next)]++
		chosen, rest = append(chosen, next), slices.DeleteFunc(rest, func(m instanceInfo) bool { return m == next })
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
