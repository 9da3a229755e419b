package quorumlock

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// probeMayVote is why a replica may not take a vote in a group, or nil.
func probeMayVote(n *roster, group int) error { return n.groups[group].mayVote() }

// probeStorage is the id of a replica's storage.
func probeStorage(n *roster) [16]byte { return n.storage }
