// Package local owns this process's copy of the replicated state, on a replica or on the owner of a slot of
// the fast tier.
//
// It applies effects in log order, bootstraps a new cluster, expires leases and time bounds while it leads
// (expiry.go), and answers reads and watches. It is the Backend of the process's holder. An Observer, which
// is package server, follows it for other processes.
package local
