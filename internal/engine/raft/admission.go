package raft

// An Applicant is an empty directory that wants to join, and was reached at a listed address.
type Applicant struct {
	Address string
	Storage [16]byte
	Level   byte // the highest feature level that it speaks
}

// An Admission answers an Applicant.
type Admission struct {
	Replica  uint64   // its id, under which it is a member of every group; 0 if it must ask again
	Replaces []uint64 // the silent members at its address
	Spent    bool     // its storage has taken part before, and it needs another
	Why      string   // it must ask again
}
