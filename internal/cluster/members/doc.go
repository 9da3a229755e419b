// Package members manages a replica's view of the other replicas. A Roster changes the Raft membership, promotes this
// replica to voter, transfers leadership and raises the feature level (the version of the log format in use). A Monitor
// decides which voters are reachable and whether there is a quorum.
package members
