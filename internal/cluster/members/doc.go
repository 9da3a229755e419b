// Package members owns a replica's view of the other replicas. A Roster changes the membership, takes votes,
// transfers leadership and raises the feature level. A Monitor judges who is reachable, and whether there is
// a quorum.
package members
