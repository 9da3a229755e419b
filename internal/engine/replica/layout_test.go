package replica

// The stored layout of a data directory, for tests that damage it.
const (
	manifestName        = "quorumlock.json"
	bootHistoryName     = "lives.json"
	peerStoreName       = "peers.json"
	lockName            = "LOCK"
	rejectionName       = "REFUSED.txt"
	dragonboatDirName   = "engine"
	logStampName        = "START"
	hostIDFileName      = "NODEHOST.ID"
	hostnameFileName    = "dragonboat.ds"
	snapshotPendingFlag = "dragonboat.snapshot.message"

	snapshotHeaderSize, snapshotTailSize = 1024, 16
)
