package metrics

import (
	"cmp"
	"runtime/debug"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Collector exports one node's metrics. It is safe for concurrent use. After the node is closed, it exports the final
// values, and reports that the node is not a leader.
type Collector struct {
	node       *quorumlock.Node
	numBusiest int    // how many of the most requested names are exported
	busiestBy  string // their label: "rank" or "name". With both, a name would have a series for each rank that it ever had
	busiest    *prometheus.Desc
	groups     []groupMetric
}

// An Option changes a default of New.
type Option func(*Collector)

// Busiest sets how many of the most requested lock names are exported, from 0 to 128. Values outside that range are
// clamped. Default: 10.
func Busiest(names int) Option {
	return func(c *Collector) { c.numBusiest = min(max(names, 0), 128) }
}

// ByName labels the busiest locks by name instead of by rank. Every name that was ever among them then becomes a series
// in Prometheus. Do not use it if there are many names, or if they are confidential.
func ByName() Option {
	return func(c *Collector) { c.busiestBy = "name" }
}

// New returns a collector for a node, and enables the node's statistics. Earlier events are not counted, except those
// of jobs, elections and foundings.
func New(node *quorumlock.Node, opts ...Option) *Collector {
	c := &Collector{node: node, numBusiest: 10, busiestBy: "rank", groups: groupMetrics(len(node.Status().Groups) > 1)}
	for _, o := range opts {
		if o != nil {
			o(c)
		}
	}
	c.busiest = desc("busiest_calls", "Acquires of the most requested lock names in this process; older calls count for less.", c.busiestBy)
	node.Stats() // the first call starts the counting
	return c
}

var _ prometheus.Collector = (*Collector)(nil)

// Describe sends the descriptor of each metric.
func (c *Collector) Describe(out chan<- *prometheus.Desc) {
	for _, m := range unlabeledMetrics {
		out <- m.desc
	}
	for _, m := range c.groups {
		out <- m.desc
	}
	for _, d := range []*prometheus.Desc{
		refusals, lost, c.busiest, quotaUsed, quotaLimit, quotaRefusals,
		lastContact, memberChanges, founded, certificateStart, certificateExpiry, build,
	} {
		out <- d
	}
	for _, f := range namedFamilies {
		out <- f.descForRegistration()
	}
}

// Collect sends the current value of each metric. It reads only local state.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	current := sample{c.node.Stats(), c.node.Status()}
	for _, m := range unlabeledMetrics {
		if !m.replicaOnly || hasReplica(&current.Status) {
			out <- m.read(m.desc, &current)
		}
	}
	c.collectGroups(out, &current.Status)
	probe := &labelProbe{Metric: prometheus.MustNewConstMetric(build, prometheus.GaugeValue, 1, version())}
	out <- probe // must precede the jobs, elections and spreads
	collectJobsAndElections(out, &current.Stats, probe)
	collectSpreads(out, current.Spreads, probe)
	collectTime(out, founded, current.Founded)
	collectTime(out, certificateStart, current.CertificateStart)
	collectTime(out, certificateExpiry, current.Certificate)
	for _, r := range current.Health.Replicas {
		if !r.LastContact.IsZero() {
			out <- prometheus.MustNewConstMetric(lastContact, prometheus.GaugeValue, max(time.Since(r.LastContact).Seconds(), 0), strconv.FormatUint(r.ID, 10))
		}
	}
	if hasReplica(&current.Status) {
		for step, label := range stepLabels {
			out <- prometheus.MustNewConstMetric(memberChanges, prometheus.CounterValue, float64(current.Stats.MemberChanges[step]), label)
		}
	}
	for reason, n := range current.Refusals {
		out <- prometheus.MustNewConstMetric(refusals, prometheus.CounterValue, float64(n), reason.String())
	}
	for cause, n := range current.Lost {
		out <- prometheus.MustNewConstMetric(lost, prometheus.CounterValue, float64(n), cause.String())
	}
	for _, use := range current.Quotas {
		collectQuota(out, &use)
	}
	for i, b := range current.Busiest[:min(c.numBusiest, len(current.Busiest))] {
		label := strconv.Itoa(i + 1)
		if c.busiestBy == "name" {
			label = b.Name
		}
		out <- prometheus.MustNewConstMetric(c.busiest, prometheus.GaugeValue, float64(b.Calls), label)
	}
}

// hasReplica reports whether s describes a replica. Status.Client is also true for an instance that hosts a non-voter.
func hasReplica(s *quorumlock.Status) bool {
	hasReplicaID := s.ReplicaID != 0 && !sessions.IsClient(s.ReplicaID)
	return !s.Client || hasReplicaID
}

// collectTime omits an unknown time, since a zero would look decades old.
func collectTime(out chan<- prometheus.Metric, d *prometheus.Desc, t time.Time) {
	if !t.IsZero() {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(t.Unix()))
	}
}

// collectGroups exports the per-group metrics of each Raft group.
func (c *Collector) collectGroups(out chan<- prometheus.Metric, s *quorumlock.Status) {
	for i, g := range s.Groups {
		var labels []string
		if len(s.Groups) > 1 {
			labels = []string{strconv.Itoa(i)}
		}
		if s.Err != nil {
			g.Leader = 0 // a failed node's last known leader is stale, and may be the node itself
		}
		for _, m := range c.groups {
			if !m.replicaOnly || hasReplica(s) {
				out <- prometheus.MustNewConstMetric(m.desc, prometheus.GaugeValue, m.value(&g, s.ReplicaID), labels...)
			}
		}
	}
}

// collectQuota exports the usage, limits and refusals of a quota. The value of the label "bound" is what the quota
// limits: holds, waiters or rate.
func collectQuota(out chan<- prometheus.Metric, use *quorumlock.QuotaUse) {
	emit := func(d *prometheus.Desc, kind prometheus.ValueType, value float64, dimension string) {
		out <- prometheus.MustNewConstMetric(d, kind, value, use.Quota.Prefix, strconv.FormatBool(use.Quota.PerSession), dimension)
	}
	for dimension, n := range use.Refusals {
		emit(quotaRefusals, prometheus.CounterValue, float64(n), dimension)
	}
	if q := use.Quota; q.Holds > 0 {
		emit(quotaUsed, prometheus.GaugeValue, float64(use.Holds), quorumlock.QuotaHolds)
		emit(quotaLimit, prometheus.GaugeValue, float64(q.Holds), quorumlock.QuotaHolds)
	}
	if q := use.Quota; q.Waiters > 0 {
		emit(quotaUsed, prometheus.GaugeValue, float64(use.Waiters), quorumlock.QuotaWaiters)
		emit(quotaLimit, prometheus.GaugeValue, float64(q.Waiters), quorumlock.QuotaWaiters)
	}
}

// A sample is a node's statistics and status at one scrape.
type sample struct {
	quorumlock.Stats
	quorumlock.Status
}

// An unlabeledMetric pairs the descriptor of a single series with the function that reads its value from a sample.
type unlabeledMetric struct {
	desc        *prometheus.Desc
	read        func(*prometheus.Desc, *sample) prometheus.Metric
	replicaOnly bool // not exported by a client (a node without a replica)
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("quorumlock_"+name, help, labels, nil)
}

var (
	refusals = desc("refusals_total", "Acquires of this process that were not granted, by reason.", "reason")
	lost     = desc("holds_lost_total", "Holds of this process that were lost rather than released, by cause.", "cause")

	lastContact = desc("last_contact_seconds", "Time since this replica or the leader last heard from a voter.", "replica")
	founded     = desc("founded_timestamp_seconds", "Time from which this instance's cluster could grant locks. Only exported with Options.Discover.")
	build       = desc("build_info", "Always 1, labeled with the version of quorumlock that this process was built with.", "version")

	certificateStart  = desc("certificate_start_timestamp_seconds", "Time from which this replica's TLS certificate is valid.")
	certificateExpiry = desc("certificate_expiry_timestamp_seconds", "Expiry time of this replica's TLS certificate.")

	memberChanges = desc("member_changes_total", "Membership changes that this replica has seen, by kind: added, removed or has_vote (promoted to voter). Only counted with Options.Peers or Options.Discover.", "step")

	// quota_most is the configured limit, not a peak of usage.
	quotaUsed     = desc("quota_used", "Usage of a quota; for a per-session quota, the highest usage of any session.", "prefix", "per_session", "bound")
	quotaLimit    = desc("quota_most", "Configured maximum of a quota.", "prefix", "per_session", "bound")
	quotaRefusals = desc("quota_refusals_total", "Acquires that a quota refused.", "prefix", "per_session", "bound")
)

// stepLabels maps each kind of membership change (a Step) to its label value. StepVotes, labeled has_vote, means that a
// replica was promoted to voter. All values are exported from zero, because increase() misses the increment that
// creates a series.
var stepLabels = map[quorumlock.Step]string{quorumlock.StepAdded: "added", quorumlock.StepRemoved: "removed", quorumlock.StepVotes: "has_vote"}

// unlabeledMetrics lists the metrics without labels. Their help texts use these terms: the fast tier is the
// unreplicated "fast/" locks, partitioned into slots, and a link is the connection from a client to a replica.
var unlabeledMetrics = []unlabeledMetric{
	counter("grants_total", "Acquires of this process that were granted.", func(r *sample) uint64 { return r.Grants }),
	counter("regrants_total", "Grants from memory of locks that this process had kept after a release (quorumlock.Linger).", func(r *sample) uint64 { return r.Regrants }),
	counter("fast_grants_total", "Grants of locks in the fast tier.", func(r *sample) uint64 { return r.FastGrants }),
	counter("fast_holds_lost_total", "Lost holds of locks in the fast tier.", func(r *sample) uint64 { return r.FastLost }),
	counter("late_renewals_total", "Times that the renewal of a session of this process was overdue.", func(r *sample) uint64 { return r.LateRenewals }),
	counter("expiries_total", "Sessions of any process that ended because they were not renewed.", func(r *sample) uint64 { return r.Expiries }),
	counter("leader_changes_total", "Leader changes that this node has seen.", func(r *sample) uint64 { return r.LeaderChanges }),
	counter("foundings_total", "Clusters that this instance has founded, alone or with others. Only counted with Options.Discover.", func(r *sample) uint64 { return r.Foundings }),

	durationHistogram("wait_seconds", "Time from an acquire of this process to its grant.", func(r *sample) *quorumlock.Histogram { return &r.Stats.Waits }),
	durationHistogram("hold_seconds", "Time from a grant to this process until the lock was free again.", func(r *sample) *quorumlock.Histogram { return &r.Stats.Holds }),
	durationHistogram("proposal_seconds", "Time from proposing a batch until it was applied here.", func(r *sample) *quorumlock.Histogram { return &r.Proposals }),
	durationHistogram("apply_seconds", "Time to apply the entries that the Raft engine delivered together.", func(r *sample) *quorumlock.Histogram { return &r.Applies }),
	omitOnClients(durationHistogram("log_sync_seconds", "Time from a write to the log on this replica's disk until it was durable.", func(r *sample) *quorumlock.Histogram { return &r.Syncs })),
	sizeHistogram("batch_commands", "Commands in one batch, which is one log entry.", func(r *sample) *quorumlock.Histogram { return &r.Batches }),

	gauge("unsent_acquires", "Acquires that wait in this process to be sent.", func(r *sample) float64 { return float64(r.Unsent) }),
	gauge("waiting_acquires", "Acquires of this process that the cluster has put in a lock's wait queue.", func(r *sample) float64 { return float64(r.Waiting) }),
	gauge("batches_under_way", "Batches that were sent and not yet applied.", func(r *sample) float64 { return float64(r.UnderWay) }),
	gauge("holds", "Holds of this process.", func(r *sample) float64 { return float64(r.Status.Holds) }),
	gauge("lingering", "Locks that this process keeps for reuse after a release (quorumlock.Linger), in use or idle.", func(r *sample) float64 { return float64(r.Lingering) }),
	gauge("waits", "All pending acquires of this process, including unsent and queued ones.", func(r *sample) float64 { return float64(r.Status.Waits) }),
	gauge("sessions", "Sessions of this process.", func(r *sample) float64 { return float64(r.Sessions) }),

	gauge("ready", "1 if this node can acquire locks: it has started and reaches a quorum.", func(r *sample) float64 { return boolToFloat(r.Ready) }),
	gauge("scheduling_delay_seconds", "How long a goroutine of this process waits for a processor.", func(r *sample) float64 { return r.SchedulingDelay.Seconds() }),
	gauge("failed", "1 if this node has stopped permanently.", func(r *sample) float64 { return boolToFloat(r.Err != nil) }),
	omitOnClients(gauge("voters", "Voting replicas; with several groups, those of the first.", func(r *sample) float64 { return float64(r.Health.Voters) })),
	omitOnClients(gauge("voters_reachable", "Voting replicas that are reachable.", func(r *sample) float64 { return float64(r.Health.Reachable) })),
	omitOnClients(gauge("voters_wanted", "Voters that the cluster should have. With Options.Discover it exceeds voters while instances have failed, or have long been without a vote.",
		func(r *sample) float64 { return float64(r.Health.WantedVoters) })),
	omitOnClients(gauge("quorum_on_one_machine", "1 if one machine hosts a quorum of three or more voters. Only detected with Options.Discover.",
		func(r *sample) float64 { return boolToFloat(r.QuorumOnOneMachine) })),

	gauge("level", "Feature level (format version of the Raft log) that the cluster uses.", func(r *sample) float64 { return float64(r.Level) }),
	gauge("max_level", "Highest feature level that this version supports.", func(r *sample) float64 { return float64(r.MaxLevel) }),

	omitOnClients(gauge("slots_owned", "Slots of the fast tier that this replica owns.", func(r *sample) float64 { return float64(r.SlotsOwned) })),

	gauge("links", "Client connections to this replica; on a client, 1 while it is connected.", func(r *sample) float64 { return float64(r.Links) }),
	counter("links_broken_total", "Client connections that closed while the client had sessions.", func(r *sample) uint64 { return r.LinksBroken }),
	counter("renewals_passed_on_total", "Renewals of clients that this replica forwarded to the Raft log.", func(r *sample) uint64 { return r.PassedOn }),
	counter("link_received_bytes_total", "Bytes received over client connections.", func(r *sample) uint64 { return r.LinkReceived }),
	counter("link_sent_bytes_total", "Bytes sent over client connections.", func(r *sample) uint64 { return r.LinkSent }),
	gauge("hosted_sessions", "Sessions that this replica hosts for clients in other languages, and that were opened through it.", func(r *sample) float64 { return float64(r.Hosted) }),
}

// A groupMetric is a gauge with one series per Raft group.
type groupMetric struct {
	desc        *prometheus.Desc
	value       func(g *quorumlock.GroupStatus, self uint64) float64
	replicaOnly bool
}

// groupMetrics returns the per-group metrics. They have a "group" label only if there are several groups. A PromQL "by
// (group)" works in both cases.
func groupMetrics(multiGroup bool) []groupMetric {
	var labels []string
	if multiGroup {
		labels = []string{"group"}
	}
	const onlyOnReplicas, alsoOnClients = true, false // values of replicaOnly
	return []groupMetric{
		{desc("locks", "Names that have a holder or a waiter in the cluster.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return float64(g.Locks) }, onlyOnReplicas},
		{desc("has_leader", "1 if this node knows a leader.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return boolToFloat(g.Leader != 0) }, alsoOnClients},
		{desc("is_leader", "1 if this replica considers itself the leader.", labels...),
			func(g *quorumlock.GroupStatus, self uint64) float64 {
				return boolToFloat(self != 0 && g.Leader == self)
			}, onlyOnReplicas},
		{desc("term", "Term of the leader that this node knows.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return float64(g.Term) }, alsoOnClients},
		{desc("applied_index", "Index of the last log entry applied here.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 { return float64(g.Applied) }, onlyOnReplicas},
		{desc("entries_since_snapshot", "Log entries that were applied here after the newest snapshot.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 {
				return float64(g.Applied - min(g.Snapshot, g.Applied))
			}, onlyOnReplicas},
		{desc("snapshot_age_seconds", "Time since this replica wrote or loaded its newest snapshot; 0 while it has none.", labels...),
			func(g *quorumlock.GroupStatus, _ uint64) float64 {
				if g.SnapshotAt.IsZero() {
					return 0
				}
				return time.Since(g.SnapshotAt).Seconds()
			}, onlyOnReplicas},
	}
}

// version returns the version of the quorumlock module that this program links.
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

// unversioned is the version that Go reports for a module built from a working tree.
const unversioned = "(devel)"

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func counter(name, help string, value func(*sample) uint64) unlabeledMetric {
	return unlabeledMetric{desc: desc(name, help), read: func(d *prometheus.Desc, r *sample) prometheus.Metric {
		return prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value(r)))
	}}
}

func omitOnClients(m unlabeledMetric) unlabeledMetric {
	m.replicaOnly = true
	return m
}

func gauge(name, help string, value func(*sample) float64) unlabeledMetric {
	return unlabeledMetric{desc: desc(name, help), read: func(d *prometheus.Desc, r *sample) prometheus.Metric {
		return prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value(r))
	}}
}

// durationHistogram exports a histogram of microseconds in seconds, with buckets from 16 µs to 4.8 hours that grow by a
// factor of 4.
func durationHistogram(name, help string, value func(*sample) *quorumlock.Histogram) unlabeledMetric {
	return unlabeledMetric{desc: desc(name, help), read: func(d *prometheus.Desc, r *sample) prometheus.Metric {
		return histogram(d, value(r), 4 /* firstBucket */, 2 /* bucketStep */, 1e-6 /* unit */)
	}}
}

// sizeHistogram exports a histogram of sizes, with buckets from 1 to 4,096 that grow by a factor of 2.
func sizeHistogram(name, help string, value func(*sample) *quorumlock.Histogram) unlabeledMetric {
	return unlabeledMetric{desc: desc(name, help), read: func(d *prometheus.Desc, r *sample) prometheus.Metric {
		return histogram(d, value(r), 0 /* firstBucket */, 1 /* bucketStep */, 1 /* unit */)
	}}
}

// histogram converts h, whose bucket i has the bound 2^i, to a Prometheus histogram. It exports every bucketStep-th
// bucket, starting with firstBucket, and scales the bounds and the sum by unit.
func histogram(d *prometheus.Desc, h *quorumlock.Histogram, firstBucket, bucketStep int, unit float64) prometheus.Metric {
	buckets := make(map[float64]uint64)
	cumulative := uint64(0)
	for i, n := range h.Counts[:len(h.Counts)-1] { // the last bucket is +Inf
		cumulative += n
		if i >= firstBucket && (i-firstBucket)%bucketStep == 0 {
			buckets[float64(uint64(1)<<i)*unit] = cumulative
		}
	}
	return prometheus.MustNewConstHistogram(d, h.Count(), float64(h.Sum)*unit, buckets)
}
