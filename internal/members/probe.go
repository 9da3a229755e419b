package members

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// ProbeMayVote is why a replica may not take a vote in a group, or nil.
func ProbeMayVote(ro *Roster, group int) error { return ro.groups[group].mayVote() }

// ProbeStorage is the id of a replica's storage.
func ProbeStorage(ro *Roster) [16]byte { return ro.storage }
