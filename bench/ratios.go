package main

import (
	"fmt"
	"slices"
	"strings"
)

// A figure is one number of the summary: a ratio, or a value that has a goal.
type figure struct {
	key   string
	what  string
	value float64
	unit  string // empty for a ratio
	goal  *goal

	callsFailed bool // it misses its goal whatever its value
	isWorse     bool // than the baseline, by more than the tolerance
}

// A goal is what a figure is to reach.
type goal struct {
	limit float64
	least bool // at least; otherwise at most
}

func least(v float64) *goal { return &goal{v, true} }
func most(v float64) *goal  { return &goal{v, false} }

func (g *goal) met(v float64) bool { return v == g.limit || v > g.limit == g.least }

// figures are all that could be made of what was measured.
func (rs *rows) figures() (fs []figure) {
	fs = append(fs, rs.pairFigures()...)
	fs = append(fs, rs.latencyFigures()...)
	fs = append(fs, rs.contendedFigures()...)
	fs = append(fs, rs.lingerFigures()...)
	fs = append(fs, rs.slotFigures()...)
	fs = append(fs, rs.instanceFigures()...)
	fs = append(fs, rs.spreadFigures()...)
	fs = append(fs, rs.spreadCostFigures()...)
	fs = append(fs, rs.spreadLoadFigures()...)
	fs = append(fs, rs.routerFigures()...)
	fs = append(fs, rs.cronFigures()...)
	fs = append(fs, rs.thinFigures()...)
	fs = append(fs, rs.groupFigures()...)
	fs = append(fs, rs.healingFigures()...)
	fs = append(fs, rs.serviceFigures()...)
	fs = append(fs, rs.holdFigures()...)
	fs = append(fs, rs.coldFigures()...)
	fs = append(fs, rs.surgeFigures()...)
	fs = append(fs, rs.burstFigures()...)
	fs = append(fs, rs.zoneFigures()...)
	fs = append(fs, rs.busyFigures()...)
	fs = append(fs, rs.memoryFigures()...)
	fs = append(fs, rs.listingFigures()...)
	fs = append(fs, rs.idleFigures()...)
	return append(fs, rs.comparisons...)
}

// over makes a figure of the ratio of two values, if both were measured.
func (rs *rows) over(fs *[]figure, name, what string, a key, av string, b key, bv string, g *goal) {
	x, ok1 := rs.value(a, av)
	y, ok2 := rs.value(b, bv)
	if v, ok := ratio(x, y, ok1 && ok2); ok {
		*fs = append(*fs, figure{key: name, what: what, value: v, goal: g, callsFailed: rs.timesFailedCalls(a, av)})
	}
}

// goalCallers are the many callers that the goals speak of, and fewCallers the few.
const (
	goalCallers = 2000
	fewCallers  = 64
)

func (rs *rows) pairFigures() (fs []figure) {
	best := rs.best(pairsJob, etcdName)
	for _, own := range rs.of(pairsJob) {
		if own.System != quorumlockName {
			continue
		}
		for _, peer := range systemNames[1:] {
			k := key{pairsJob, peer, own.Callers, 0, place(peer, everywhere)}
			var g *goal
			switch {
			case peer != rueidisName:
			case own.Callers == goalCallers:
				g = least(1)
			case own.Callers == fewCallers:
				g = least(0.25)
			}
			rs.over(&fs, fmt.Sprintf("pairs_%d_vs_%s", own.Callers, underlined(peer)),
				fmt.Sprintf("pairs/s, %d callers, to %s", own.Callers, peer), own.key(), "pairs_per_s", k, "pairs_per_s", g)
		}
		if best != nil && own.Callers == goalCallers {
			rs.over(&fs, fmt.Sprintf("pairs_%d_vs_etcd_best", own.Callers),
				fmt.Sprintf("pairs/s, %d callers, to etcd at its best (%d callers)", own.Callers, best.Callers),
				own.key(), "pairs_per_s", best.key(), "pairs_per_s", least(40))
		}
	}
	return fs
}

func underlined(name string) string { return strings.ReplaceAll(name, "-", "_") }

func (rs *rows) latencyFigures() (fs []figure) {
	lone := func(system, where string) key { return key{latencyJob, system, 1, 0, where} }
	floor := lone(floorName, "")
	for _, where := range []string{atLeader, atFollower} {
		own := lone(quorumlockName, where)
		var toFloor, toEtcd *goal
		if where == atLeader {
			toFloor, toEtcd = most(2.5), most(0.62)
		}
		rs.over(&fs, "p50_"+where+"_vs_floor", "acquire p50 at the "+where+", to the floor", own, "p50_ms", floor, "p50_ms", toFloor)
		rs.over(&fs, "p50_"+where+"_vs_etcd", "acquire p50 at the "+where+", to etcd there", own, "p50_ms", lone(etcdName, where), "p50_ms", toEtcd)
	}
	for _, peer := range []string{rueidisName, goredisName} {
		rs.over(&fs, "p50_leader_vs_"+underlined(peer), "acquire p50 at the leader, to "+peer,
			lone(quorumlockName, atLeader), "p50_ms", lone(peer, oneServer), "p50_ms", nil)
	}
	return fs
}

func (rs *rows) contendedFigures() (fs []figure) {
	own := key{contendedJob, quorumlockName, waiters, 0, everywhere}
	etcd := key{contendedJob, etcdName, waiters, 0, everywhere}
	lone := key{latencyJob, quorumlockName, 1, 0, atLeader}
	follower := key{latencyJob, quorumlockName, 1, 0, atFollower}
	rs.over(&fs, "handoff_p50_vs_one_caller", "hand-off p50, to one caller's acquire at the leader", own, "p50_ms", lone, "p50_ms", nil)
	rs.over(&fs, "handoff_p50_vs_one_caller_follower", "hand-off p50, to one caller's acquire at a follower", own, "p50_ms", follower, "p50_ms", most(1.3))
	rs.over(&fs, "handoffs_vs_etcd", "hand-offs/s, to etcd", own, "handoffs_per_s", etcd, "handoffs_per_s", least(3.5))
	return rs.plain(fs, "entries_per_handoff", "log entries a hand-off", "", own, "entries_per_handoff", nil)
}

// plain makes a figure of one value, if it was measured.
func (rs *rows) plain(fs []figure, name, what, unit string, k key, value string, g *goal) []figure {
	if v, ok := rs.value(k, value); ok {
		fs = append(fs, figure{key: name, what: what, value: v, unit: unit, goal: g, callsFailed: rs.timesFailedCalls(k, value)})
	}
	return fs
}

// timesFailedCalls reports whether a value is a latency of a turn in which calls failed. Failing quickly meets no goal.
func (rs *rows) timesFailedCalls(k key, value string) bool {
	return strings.HasSuffix(value, "_ms") && slices.ContainsFunc(rs.rounds[k]["errors"], func(n float64) bool { return n > 0 })
}

func (rs *rows) memoryFigures() (fs []figure) {
	for _, r := range rs.of(memoryJob) {
		fs = rs.plain(fs, "", fmt.Sprintf("memory per held lock, %d locks, %s", r.Locks, r.Where), "bytes", r.key(), "bytes_per_lock", nil)
	}
	return fs
}

func (rs *rows) idleFigures() (fs []figure) {
	for _, where := range []string{atLeader, atFollower} {
		k := key{idleJob, quorumlockName, 0, 0, where}
		fs = rs.plain(fs, "", "idle "+where+", processor", "% of a core", k, "cpu_percent", most(1))
		fs = rs.plain(fs, "", "idle "+where+", goroutines", "", k, "goroutines", most(40))
		fs = rs.plain(fs, "", "idle "+where+", resident memory", "MB", k, "rss_mb", most(40))
	}
	return fs
}

// ofLocks says of how many locks a row is, where that is known.
func (r *row) ofLocks() string {
	if r.Locks == 0 {
		return ""
	}
	return fmt.Sprintf(" of %d locks", r.Locks)
}
