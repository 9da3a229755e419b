package members

// ProbeMayVote is why a replica may not take a vote in a group, or nil.
func ProbeMayVote(ro *Roster, group int) error { return ro.groups[group].mayVote() }
