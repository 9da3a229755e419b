// Package metrics exports a node's statistics to Prometheus.
//
//	prometheus.MustRegister(metrics.New(node))
//
// It is a separate module, so that only programs that import it link Prometheus. The values come from quorumlock.Stats.
// docs/MONITORING.md explains the main metrics, and grafana.json in this directory is a Grafana dashboard.
//
// # Labels
//
// The number of series does not depend on the number of locks. There are series per reason for a rejected acquire, per
// cause of a lost lock, per quota and per Raft group. Each scheduled job and each election of this process has series
// with its name in the label "name". No label contains the name of another lock, except with ByName.
//
// With several Raft groups (quorumlock.Options.Groups), has_leader, is_leader, term, applied_index,
// entries_since_snapshot, snapshot_age_seconds and locks have one series per group, with a "group" label that counts
// from "0" as in quorumlock.Status.Groups. With a single group the label is omitted, and a query "by (group)" works in
// both cases. The gauges voters and voters_reachable describe the first group; the other groups differ only during a
// membership change. All other metrics cover all groups of the process.
package metrics
