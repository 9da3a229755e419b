package members

// ProbeCheckDiskBinding returns the reason why the replica may not become a voter in the group, or nil.
func ProbeCheckDiskBinding(ro *Roster, group int) error { return ro.groups[group].checkDiskBinding() }
