// Package metrics exports a node's statistics to Prometheus.
//
//	prometheus.MustRegister(metrics.New(node))
//
// It is a separate module, so that only programs that import it link Prometheus. The values come from quorumlock.Stats.
// [The monitoring guide] explains the main metrics, and grafana.json in this directory is a Grafana dashboard.
//
// # Aggregation
//
// Most metrics cover one process, so sum them. Take the maximum of locks, expiries, leader changes, member changes and
// foundings. Expiries count once per group. Healing a lost disk, or updating a voter with Discover, counts one member
// change of each step. Only founded_timestamp_seconds shows a founding that no process survived.
//
// Clients, and instances that host no replica, omit what only a replica knows, such as voters, locks and is_leader. The
// gauge locks, wait_seconds and hold_seconds omit the fast tier. The buckets of time histograms grow by powers of four,
// so quantiles are coarse, but means are exact. quorumlock.Refusal and quorumlock.Loss list the reasons and causes.
//
// # Jobs and elections
//
// A process exports their series while it runs election.Cron or election.Run, so no alert fires for a job that no process
// schedules. With ClaimTime and the scheduler adapters, only skips are counted.
//
// A job's timestamps come from the cluster, and survive deploys. A process may know only older ones, so take
// "max by (job, name)". The last success and duration are absent before the first. A run's first attempt is not overdue
// until the next run is due.
//
// An election's standbys count in waits and waiting_acquires, and in wait_seconds once they lead. The Grafana panel
// "Pending acquires" leaves out those of election.Run.
//
// # Spreads
//
// A process exports the series of a spread while it runs election.Spread. Sum the held keys, the failing keys and the
// failures. Take the maximum of spread_keys and spread_keys_leaderless, since every process counts its whole list.
//
// The series spread_deadly_key exists only while the process holds a key that seems to kill the processes that run it. It
// vanishes with each of those processes, so query it over a range of some minutes.
//
// # Labels
//
// The number of series does not depend on the number of locks. There are series per reason for a rejected acquire, per
// cause of a lost lock, per quota and per Raft group. Each scheduled job and each election of this process has series
// with its name in the label "name". A spread has its prefix there. Of its keys, at most one has a series, which is
// spread_deadly_key with the label "key". No label contains the name of another lock, except with ByName.
//
// If the program adds a constant label "name" with prometheus.WrapRegistererWith, jobs, elections and spreads have the
// label "exported_name" instead. ByName cannot be combined with such a constant label. Likewise, "key" becomes
// "exported_key".
//
// With several Raft groups (quorumlock.Options.Groups), has_leader, is_leader, term, applied_index,
// entries_since_snapshot, snapshot_age_seconds and locks have one series per group, with a "group" label that counts
// from "0" as in quorumlock.Status.Groups. With a single group the label is omitted, and a query "by (group)" works in
// both cases. The gauges voters and voters_reachable describe the first group; the other groups differ only during a
// membership change. All other metrics cover all groups of the process.
//
// [The monitoring guide]: https://github.com/quorumlock/quorumlock/blob/main/docs/MONITORING.md
package metrics
