package raft

// A JoinRequest asks to add a process with an empty data directory to the cluster. The receiving member has already
// dialed the process back at Address.
type JoinRequest struct {
	Address string   // one of the addresses in Options.Peers
	DiskID  [16]byte // random identifier of the data directory
	Level   byte     // highest feature level (version of the log format) that the process supports
}

// A JoinResponse is the decision on a JoinRequest. It is sent to the requester as JSON. Some keys differ from the field
// names, and must stay as they are for compatibility with other releases.
type JoinResponse struct {
	Replica    uint64   `json:"replica,omitempty"`  // assigned replica ID, now a member of every group; 0 if the request must be repeated
	Replaces   []uint64 `json:"replaces,omitempty"` // unresponsive members that had the same address
	DiskIDUsed bool     `json:"spent,omitempty"`    // the disk ID has been in the cluster before, so the process needs a new one
	Reason     string   `json:"why,omitempty"`      // why the request must be repeated
}

// A Wait explains why a replica with Options.Peers is not a voter yet.
type Wait struct {
	Reason string      // "" if there is no need to wait
	Lost   *LostQuorum // nil unless a cluster exists, and too few of its voters respond
}

// A LostQuorum locates the data of a replica that has survived the loss of a quorum. It is zero if none is known.
type LostQuorum struct{ Address, Dir string }
