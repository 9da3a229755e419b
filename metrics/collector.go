package metrics

import (
	"cmp"
	"runtime/debug"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorumlock/quorumlock"
)

// A Collector exports one node's numbers. It is safe for concurrent use. After the node is
// closed, it exports the last numbers, and shows the node as leading nothing.
type Collector struct {
	node   *quorumlock.Node
	top    int
	names  bool
	groups []groupMetric
}

// An Option changes a default of New.
type Option func(*Collector)

// Busiest sets the number of busiest names to export, from 0 to 128. Values outside that
// range are clamped. Default: 10.
func Busiest(names int) Option {
	return func(c *Collector) { c.top = min(max(names, 0), 128) }
}

// ByName labels the busiest names by name instead of by rank. Every name that was ever
// among them is then a series in Prometheus. Do not use it if there are many names, or if
// they are confidential.
func ByName() Option {
	return func(c *Collector) { c.names = true }
}

// New returns a collector of a node's numbers, and starts the counting. Earlier events are
// not in the numbers.
func New(node *quorumlock.Node, opts ...Option) *Collector {
	c := &Collector{node: node, top: 10, groups: groupMetrics(len(node.Status().Groups) > 1)}
	for _, o := range opts {
		if o != nil {
			o(c)
		}
	}
	node.Stats()
	return c
}

var _ prometheus.Collector = (*Collector)(nil)

// Describe implements prometheus.Collector.
func (c *Collector) Describe(out chan<- *prometheus.Desc) {
	for _, m := range metrics {
		out <- m.desc
	}
	for _, m := range c.groups {
		out <- m.desc
	}
	out <- refusals
	out <- lost
	for _, d := range []*prometheus.Desc{quotaUsed, quotaMost, quotaRefusals, lastContact, memberChanges, certificate, build} {
		out <- d
	}
	out <- c.busiest()
}

// Collect implements prometheus.Collector. It asks no other replica.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	now := reading{c.node.Stats(), c.node.Status()}
	for _, m := range metrics {
		if !m.ofReplicas || !now.Client {
			out <- m.read(m.desc, &now)
		}
	}
	c.collectGroups(out, &now.Status)
	out <- prometheus.MustNewConstMetric(build, prometheus.GaugeValue, 1, version())
	if until := now.Certificate; !until.IsZero() {
		out <- prometheus.MustNewConstMetric(certificate, prometheus.GaugeValue, float64(until.Unix()))
	}
	for _, r := range now.Health.Replicas {
		if !r.LastContact.IsZero() {
			out <- prometheus.MustNewConstMetric(lastContact, prometheus.GaugeValue, max(time.Since(r.LastContact).Seconds(), 0), strconv.FormatUint(r.ID, 10))
		}
	}
	if !now.Client {
		for step, label := range stepLabels {
			out <- prometheus.MustNewConstMetric(memberChanges, prometheus.CounterValue, float64(now.Stats.MemberChanges[step]), label)
		}
	}
	for reason, n := range now.Refusals {
		out <- prometheus.MustNewConstMetric(refusals, prometheus.CounterValue, float64(n), reason.String())
	}
	for cause, n := range now.Lost {
		out <- prometheus.MustNewConstMetric(lost, prometheus.CounterValue, float64(n), cause.String())
	}
	for _, use := range now.Quotas {
		collectQuota(out, &use)
	}
	for i, b := range now.Busiest[:min(c.top, len(now.Busiest))] {
		label := strconv.Itoa(i + 1)
		if c.names {
			label = b.Name
		}
		out <- prometheus.MustNewConstMetric(c.busiest(), prometheus.GaugeValue, float64(b.Calls), label)
	}
}

// collectGroups shows what each Raft group has of its own.
func (c *Collector) collectGroups(out chan<- prometheus.Metric, s *quorumlock.Status) {
	show := func(g quorumlock.GroupStatus, label ...string) {
		if s.Err != nil {
			g.Leader = 0 // whom it knew last tells nothing, above all not that it leads itself
		}
		for _, m := range c.groups {
			if m.ofReplicas && s.Client {
				continue
			}
			out <- prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, m.value(&g, s.ReplicaID), label...)
		}
	}
	if len(s.Groups) == 1 {
		show(s.Groups[0])
		return
	}
	for i := range s.Groups {
		show(s.Groups[i], strconv.Itoa(i))
	}
}

func collectQuota(out chan<- prometheus.Metric, use *quorumlock.QuotaUse) {
	show := func(d *prometheus.Desc, kind prometheus.ValueType, value float64, bound string) {
		out <- prometheus.MustNewConstMetric(d, kind, value, use.Quota.Prefix, strconv.FormatBool(use.Quota.PerSession), bound)
	}
	for bound, n := range use.Refusals {
		show(quotaRefusals, prometheus.CounterValue, float64(n), bound)
	}
	if q := use.Quota; q.Holds > 0 {
		show(quotaUsed, prometheus.GaugeValue, float64(use.Holds), quorumlock.QuotaHolds)
		show(quotaMost, prometheus.GaugeValue, float64(q.Holds), quorumlock.QuotaHolds)
	}
	if q := use.Quota; q.Waiters > 0 {
		show(quotaUsed, prometheus.GaugeValue, float64(use.Waiters), quorumlock.QuotaWaiters)
		show(quotaMost, prometheus.GaugeValue, float64(q.Waiters), quorumlock.QuotaWaiters)
	}
}

// busiest has one label: a rank beside the name would make each name a series for every
// rank that it ever had.
func (c *Collector) busiest() *prometheus.Desc {
	label := "rank"
	if c.names {
		label = "name"
	}
	return desc("busiest_calls", "Acquires of the names that are asked for most here; what was long ago counts for less.", label)
}

// A reading is what a node says at one moment.
type reading struct {
	quorumlock.Stats
	quorumlock.Status
}

// A metric is one that has no labels.
type metric struct {
	desc       *prometheus.Desc
	read       func(*prometheus.Desc, *reading) prometheus.Metric
	ofReplicas bool // a client does not know it
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("quorumlock_"+name, help, labels, nil)
}

var (
	refusals = desc("refusals_total", "Acquires of this process that were not granted, by reason.", "reason")
	lost     = desc("holds_lost_total", "Holds of this process that ended without their holder's doing, by cause.", "cause")

	lastContact = desc("last_contact_seconds", "For how long a replica with a vote was not heard, by this one or by the leader.", "replica")
	certificate = desc("certificate_expiry_timestamp_seconds", "Until when the TLS certificate of this replica is valid.")
	build       = desc("build_info", "1, with the version of quorumlock that this process links.", "version")

	memberChanges = desc("member_changes_total", "Changes of the members that this replica has seen, by step. Only counted with Options.Peers.", "step")

	quotaUsed     = desc("quota_used", "How much of a quota is used; per session, by the session that uses most.", "prefix", "per_session", "bound")
	quotaMost     = desc("quota_most", "How much of a quota there is.", "prefix", "per_session", "bound")
	quotaRefusals = desc("quota_refusals_total", "Acquires that a quota refused.", "prefix", "per_session", "bound")
)

// stepLabels are all exported from 0 on: increase() misses the change with which a series appears.
var stepLabels = map[quorumlock.Step]string{quorumlock.StepAdded: "added", quorumlock.StepRemoved: "removed", quorumlock.StepVotes: "has_vote"}

var metrics = []metric{
	counter("grants_total", "Acquires of this process that were granted.", func(r *reading) uint64 { return r.Grants }),
	counter("regrants_total", "Of those, grants of locks that this process had kept: see Linger.", func(r *reading) uint64 { return r.Regrants }),
	counter("fast_grants_total", "Of the grants, those of names of the fast tier.", func(r *reading) uint64 { return r.FastGrants }),
	counter("fast_holds_lost_total", "Of the lost holds, those of names of the fast tier.", func(r *reading) uint64 { return r.FastLost }),
	counter("late_renewals_total", "Times that a session of this process was in jeopardy.", func(r *reading) uint64 { return r.LateRenewals }),
	counter("expiries_total", "Sessions of any process that ended because they were not renewed.", func(r *reading) uint64 { return r.Expiries }),
	counter("leader_changes_total", "Times that another replica was found to lead.", func(r *reading) uint64 { return r.LeaderChanges }),

	times("wait_seconds", "Time from an acquire of this process to its grant.", func(r *reading) *quorumlock.Histogram { return &r.Stats.Waits }),
	times("hold_seconds", "Time from a grant to this process until the lock was free again.", func(r *reading) *quorumlock.Histogram { return &r.Stats.Holds }),
	times("proposal_seconds", "Time from a batch's making until it was applied here.", func(r *reading) *quorumlock.Histogram { return &r.Proposals }),
	times("apply_seconds", "Time that it took to apply what the engine gave at once.", func(r *reading) *quorumlock.Histogram { return &r.Applies }),
	ofReplicas(times("log_sync_seconds", "Time from a write to the log on this replica's disk until it was durable.", func(r *reading) *quorumlock.Histogram { return &r.Syncs })),
	sizes("batch_commands", "Commands in one batch, which is one log entry.", func(r *reading) *quorumlock.Histogram { return &r.Batches }),

	gauge("unsent_acquires", "Acquires that wait in this process to be sent.", func(r *reading) float64 { return float64(r.Unsent) }),
	gauge("waiting_acquires", "Acquires of this process that wait in the queue.", func(r *reading) float64 { return float64(r.Waiting) }),
	gauge("batches_under_way", "Batches that were sent and not yet applied.", func(r *reading) float64 { return float64(r.UnderWay) }),
	gauge("holds", "Holds of this process.", func(r *reading) float64 { return float64(r.Status.Holds) }),
	gauge("lingering", "Locks that this process keeps, in use or idle: see Linger.", func(r *reading) float64 { return float64(r.Lingering) }),
	gauge("waits", "Acquires of this process that have no answer yet.", func(r *reading) float64 { return float64(r.Status.Waits) }),
	gauge("sessions", "Sessions of this process.", func(r *reading) float64 { return float64(r.Sessions) }),

	gauge("ready", "1 if this replica can lock: it has begun, and a majority answers.", func(r *reading) float64 { return is(r.Ready) }),
	gauge("scheduling_delay_seconds", "How long a goroutine of this process waits for a processor.", func(r *reading) float64 { return r.SchedulingDelay.Seconds() }),
	gauge("failed", "1 if this node can do nothing any more.", func(r *reading) float64 { return is(r.Err != nil) }),
	ofReplicas(gauge("voters", "Replicas with a vote; of several groups, those of the first.", func(r *reading) float64 { return float64(r.Health.Voters) })),
	ofReplicas(gauge("voters_reachable", "Of these, those that can be reached.", func(r *reading) float64 { return float64(r.Health.Reachable) })),

	gauge("level", "Feature level in force.", func(r *reading) float64 { return float64(r.Level) }),
	gauge("max_level", "Highest feature level that this version supports.", func(r *reading) float64 { return float64(r.MaxLevel) }),

	ofReplicas(gauge("slots_owned", "Slots of the fast tier that this replica owns.", func(r *reading) float64 { return float64(r.SlotsOwned) })),

	gauge("links", "Links between clients and this replica; of a client, 1 while it has its link.", func(r *reading) float64 { return float64(r.Links) }),
	counter("links_broken_total", "Links that ended while the client had sessions.", func(r *reading) uint64 { return r.LinksBroken }),
	counter("renewals_passed_on_total", "Renewals of clients that this replica put into the log.", func(r *reading) uint64 { return r.PassedOn }),
	counter("link_received_bytes_total", "Bytes that came over links.", func(r *reading) uint64 { return r.LinkReceived }),
	counter("link_sent_bytes_total", "Bytes that were sent over links.", func(r *reading) uint64 { return r.LinkSent }),
	gauge("hosted_sessions", "Sessions of processes in other languages that were opened through this replica.", func(r *reading) float64 { return float64(r.Hosted) }),

	deprecatedClaims,
	deprecatedMembers,
}

// A groupMetric is a gauge that each Raft group has of its own.
type groupMetric struct {
	desc       *prometheus.Desc
	value      func(g *quorumlock.GroupStatus, self uint64) float64
	ofReplicas bool
}

// groupMetrics returns them, with a label if there are several groups. A cluster of one
// has no label that would tell nothing; to Prometheus, by (group) is right for both.
func groupMetrics(several bool) []groupMetric {
	var labels []string
	if several {
		labels = []string{"group"}
	}
	return []groupMetric{
		{desc("locks", "Names that have a holder or a waiter in the cluster.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return float64(g.Locks) }, true},
		{desc("has_leader", "1 if this replica knows who leads.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return is(g.Leader != 0) }, false},
		{desc("is_leader", "1 if this replica leads, as it believes.", labels...),
			func(g *quorumlock.GroupStatus, self uint64) float64 { return is(self != 0 && g.Leader == self) }, true},
		{desc("term", "Term of the leader that this replica knows.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return float64(g.Term) }, false},
		{desc("applied_index", "Index of the last log entry applied here.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return float64(g.Applied) }, true},
		{desc("entries_since_snapshot", "Log entries that were applied here after the newest snapshot.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 {
				return float64(g.Applied - min(g.Snapshot, g.Applied))
			}, true},
		{desc("snapshot_age_seconds", "Time since this replica wrote or loaded its newest snapshot; 0 while it has none.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 {
				if g.SnapshotAt.IsZero() {
					return 0
				}
				return time.Since(g.SnapshotAt).Seconds()
			}, true},
	}
}

// version is that of the root module in this program.
var version = sync.OnceValue(func() string {
	info, _ := debug.ReadBuildInfo()
	if info != nil {
		for _, m := range append(info.Deps, &info.Main) {
			if m.Path == "github.com/quorumlock/quorumlock" {
				return cmp.Or(m.Version, unversioned)
			}
		}
	}
	return unversioned
})

// unversioned is what Go calls a module that was built from a working tree.
const unversioned = "(devel)"

func is(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func counter(name, help string, value func(*reading) uint64) metric {
	return metric{desc: desc(name, help), read: func(d *prometheus.Desc, r *reading) prometheus.Metric {
		return prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value(r)))
	}}
}

func ofReplicas(m metric) metric {
	m.ofReplicas = true
	return m
}

func gauge(name, help string, value func(*reading) float64) metric {
	return metric{desc: desc(name, help), read: func(d *prometheus.Desc, r *reading) prometheus.Metric {
		return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value(r))
	}}
}

// times shows microseconds as seconds, from 16 us to 4.8 hours by fours.
func times(name, help string, of func(*reading) *quorumlock.Histogram) metric {
	return metric{desc: desc(name, help), read: func(d *prometheus.Desc, r *reading) prometheus.Metric {
		return histogram(d, of(r), 4, 2, 1e-6)
	}}
}

// sizes shows numbers from 1 to 4,096 by twos.
func sizes(name, help string, of func(*reading) *quorumlock.Histogram) metric {
	return metric{desc: desc(name, help), read: func(d *prometheus.Desc, r *reading) prometheus.Metric {
		return histogram(d, of(r), 0, 1, 1)
	}}
}

// histogram shows every so many powers of two, beginning with one, as buckets.
func histogram(d *prometheus.Desc, h *quorumlock.Histogram, begin, step int, unit float64) prometheus.Metric {
	buckets := make(map[float64]uint64)
	below := uint64(0)
	for i, n := range h.Counts[:len(h.Counts)-1] { // the last has no bound
		below += n
		if i >= begin && (i-begin)%step == 0 {
			buckets[float64(uint64(1)<<i)*unit] = below
		}
	}
	return prometheus.MustNewConstHistogram(d, h.Count(), float64(h.Sum)*unit, buckets)
}
