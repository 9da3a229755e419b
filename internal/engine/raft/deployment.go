package raft

// A Deployment is the way in which a node takes part in its cluster. It decides who changes the members, and how an
// operator repairs a failure.
type Deployment int

// The deployments.
const (
	WithMembers  Deployment = iota // a replica whose operator manages the members
	WithPeers                      // a replica with Options.Peers, which rejoins by itself after losing its disk
	WithDiscover                   // an instance, or the replica that it hosts
	AsClient                       // a client of package remote
)
