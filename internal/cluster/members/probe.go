package members

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// ProbeCheckDiskBinding returns the reason why the replica may not become a voter in the group, or nil.
func ProbeCheckDiskBinding(ro *Roster, group int) error { return ro.groups[group].checkDiskBinding() }

// ProbeNewcomers returns the set that an instance would fill.
func ProbeNewcomers(ro *Roster) *Newcomers { return &ro.monitor.Newcomers }
