package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// These checks are about real replicas. A history of the simulated log has no runs.

// pollInterval is how often a replica is asked for its Status, and for a read.
func (p *Plan) pollInterval() time.Duration { return p.Election / 2 }

// recoveryTime is how long a cluster may take to return to all its voters. A leader may have to send its state to two followers,
// and once more if it has compacted its log meanwhile. Two lost disks are replaced in one group after the other.
func (p *Plan) recoveryTime() time.Duration {
	return 30*p.base() + 4*p.transferTime() + 2*p.replaceTime()
}

// replaceTime is how long it may take to add a replica, remove its predecessor and give it a vote. The last two greet the voters
// first, which lasts its whole timeout if one is down.
func (p *Plan) replaceTime() time.Duration {
	return time.Duration(p.Groups) * (2*p.base() + 30*p.roundTrip())
}

// statusTime is for how long Status may be wrong: three times the silence after which a replica counts as lost.
func (p *Plan) statusTime() time.Duration { return 9 * p.base() }

// strangersDoNoHarm: no replica stops unless its own cluster has replaced it, and none records anything of another cluster.
func (k *checker) strangersDoNoHarm() {
	for _, r := range k.Runs {
		for _, report := range r.Reports {
			if report.Foreign != "" || report.Stopped != "" && !r.Replaced {
				k.report("%s at %v: %s", r.Name, report.From, cmp.Or(report.Foreign, report.Stopped))
			}
		}
	}
}

// A span is the time from one moment to another.
type span struct{ from, to moment }

// disturbances returns when the callers' cluster had a fault or lacked a running replica, by their beginnings. What follows from a
// fault is none, or a cluster that does not recover would be excused.
func (h *History) disturbances() (all []span) {
	for _, f := range h.Faults {
		if f.Process == "" && f.Slot < 0 && !slices.Contains([]feature{newLeader, outage, healing, changeMembers, moveSlots}, f.Kind) {
			all = append(all, span{f.From, f.To})
		}
	}
	for i, r := range h.Runs {
		if r.Cluster < 0 {
			continue
		}
		all = append(all, span{r.Begun, r.Begun})
		if r.End != never {
			down, later := span{r.End, never}, h.Runs[i+1:]
			if next := slices.IndexFunc(later, func(x *Run) bool { return x.Machine == r.Machine && x.Cluster >= 0 }); next >= 0 {
				down.to = later[next].Begun
			}
			all = append(all, down)
		}
	}
	slices.SortFunc(all, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	return all
}

// recovery: once faults have ended, all replicas vote, say "ok" and serve reads within the recovery time. Until the next fault,
// no lapse is longer than the status time. No plan loses a majority of disks without a new bootstrap.
func (k *checker) recovery() {
	if len(k.Runs) == 0 {
		return
	}
	all := k.disturbances()
	calm := all[0].to
	for _, next := range all {
		due, cluster := calm+k.Plan.recoveryTime(), k.clusterAt(calm)
		for at := calm; at < next.from; at += k.Plan.pollInterval() {
			if why := k.notWholeAt(at, cluster); why == "" {
				due = max(due, at+k.Plan.statusTime())
			} else if at >= due {
				k.report("faults ended at %v, and at %v %s", calm, at, why)
				break
			}
		}
		calm = max(calm, next.to)
	}
}

// clusterAt returns the number of the callers' cluster.
func (h *History) clusterAt(at moment) (number int) {
	for _, r := range h.Runs {
		if r.Begun <= at {
			number = max(number, r.Cluster)
		}
	}
	return number
}

// notWholeAt says what a cluster lacked by the polls just before some moment, or returns "".
func (h *History) notWholeAt(at moment, cluster int) string {
	p, running := h.Plan, 0
	for _, r := range h.Runs {
		if r.Cluster != cluster || r.Replaced || r.Begun > at || r.End <= at {
			continue
		}
		i := slices.IndexFunc(r.Reports, func(x *Report) bool { return x.From <= at && at < x.To+p.pollInterval() })
		if i < 0 {
			return r.Name + " does not answer"
		}
		if last := r.Reports[i]; last.Level != quorumlock.HealthOK || len(last.Voters) != p.Replicas || !slices.Contains(last.Voters, last.Replica) {
			return fmt.Sprintf("%s says %q: %s", r.Name, last.Level, last.Summary)
		}
		if next, _ := slices.BinarySearch(r.FullReads, at+1); next == 0 || r.FullReads[next-1] < at-2*p.Election {
			return r.Name + " serves no reads"
		}
		running++
	}
	if running != p.Replicas {
		return fmt.Sprintf("%d replicas run", running)
	}
	return ""
}

// truthfulStatus: Status does not say "ok" for long on a replica that serves no reads, or call one reachable that does not run.
// Nor one that serves no reads, unless it says that there is no quorum and who is missing.
func (k *checker) truthfulStatus() {
	for _, observer := range k.Runs {
		k.requireEvidence(observer, instants(observer.FullReads), "it serves no reads", func(r *Report) bool { return r.Level == quorumlock.HealthOK })
		var voters []uint64
		for _, report := range observer.Reports {
			voters = append(voters, report.Voters...)
		}
		slices.Sort(voters)
		for _, id := range slices.Compact(voters) {
			runs, reads := k.evidenceOf(observer.Cluster, id)
			reachable := func(r *Report) bool { return slices.Contains(r.Reachable, id) }
			k.requireEvidence(observer, runs, fmt.Sprint("replica ", id, " does not run"), reachable)
			lack := fmt.Sprint("replica ", id, " serves no reads")
			k.requireEvidence(observer, reads, lack, func(r *Report) bool { return reachable(r) && r.hasQuorum() })
			k.requireEvidence(observer, reads, lack, func(r *Report) bool { return reachable(r) && !r.hasQuorum() && len(r.Reachable) == len(r.Voters) })
		}
	}
}

func (r *Report) hasQuorum() bool {
	return r.Level != quorumlock.HealthNoMajority && r.Level != quorumlock.HealthStarting
}

// evidenceOf returns when a replica ran, and when it served reads.
func (k *checker) evidenceOf(cluster int, id uint64) (runs, reads []span) {
	for _, r := range k.Runs {
		if r.Cluster == cluster && slices.ContainsFunc(r.Reports, func(x *Report) bool { return x.Replica == id }) {
			runs, reads = append(runs, span{r.Begun, r.End}), append(reads, instants(r.Reads)...)
		}
	}
	return runs, reads
}

func instants(moments []moment) (spans []span) {
	for _, at := range moments {
		spans = append(spans, span{at, at})
	}
	return spans
}

// requireEvidence reports if the polls of an observer make a claim for the status time in a row, with no evidence in that time.
func (k *checker) requireEvidence(observer *Run, evidence []span, lack string, claims func(*Report) bool) {
	from, last := never, never
	for _, r := range observer.Reports {
		if !claims(r) {
			from = never
			continue
		}
		if from == never || r.From > last+2*k.Plan.pollInterval() {
			from = r.From
		}
		last = r.To
		for _, e := range evidence {
			if e.from <= min(r.To, from+k.Plan.statusTime()) {
				from = max(from, min(e.to, r.To))
			}
		}
		if r.To > from+k.Plan.statusTime() {
			k.report("%s for more than %v after %v, and %s says %q: %s", lack, k.Plan.statusTime(), from, observer.Name, r.Level, r.Summary)
		}
	}
}
