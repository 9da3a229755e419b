package quorumlock

// SetSnapshotEntries is the only addition to the release's library. It sets what the release's own
// tests set, since the first snapshot would otherwise take 100,000 entries in each group.
func SetSnapshotEntries(n uint64) { tuning.snapshotEntries, tuning.compactionOverhead = n, n/5 }
