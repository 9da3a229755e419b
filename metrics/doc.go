// Package metrics exports a node's numbers to Prometheus.
//
//	prometheus.MustRegister(metrics.New(node))
//
// It is a module of its own, so that only programs that import it link Prometheus. The
// numbers are those of quorumlock.Stats. docs/MONITORING.md explains each, and grafana.json
// beside this file is a dashboard.
//
// # Labels
//
// The number of series depends on the kinds of refusals and losses, the quotas and the Raft
// groups, and not on the locks. No label is a lock's name, except with ByName.
//
// With several Raft groups (quorumlock.Options.Groups), has_leader, is_leader, term,
// applied_index and locks have a series for each group, with the label "group" from "0" on,
// as in quorumlock.Status.Groups. A single group has no such label, so a query "by (group)"
// is right for both. All other metrics cover all groups of the process. members is that of
// the first group. Others differ only while the members change.
package metrics
