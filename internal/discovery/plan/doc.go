// Package plan chooses the instances that host a replica, and the replicas that vote.
//
// The leader describes what it knows in a [Situation], and gets the [Step] to take next. The package does no I/O, and reads
// no clock. Raft makes any single change of the members safe, so these rules affect only availability.
//
// See docs/design/discovery-availability.md, "Choosing the voters".
package plan
