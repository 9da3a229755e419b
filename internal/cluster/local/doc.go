// Package local maintains this process's copy of the replicated state, on a replica or on the owner of a slot (a
// partition of the fast tier, which grants locks from memory).
//
// It dispatches the effects (state machine outputs) of applied entries in log order, bootstraps a new cluster, expires
// leases and timers while it is the leader (expiry.go), and serves reads and watches. State implements session.Backend
// for the process's session manager. Package server registers an Observer to relay changes to other processes.
package local
