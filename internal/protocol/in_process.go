package protocol

import "github.com/quorumlock/quorumlock/internal/state/wire"

// An InProcessServer is the server end of a client connection whose client runs in the same process. It receives log
// entries directly, without encoding them as frames.
type InProcessServer interface {
	// SubmitEntry appends a client's entry to the server's in-memory log, which applies it at once. It takes a value,
	// since a pointer would escape to the heap. If the log would block, it applies nothing and returns false.
	SubmitEntry(group int, e wire.Entry) bool
}

// An InProcessClient is the client of an InProcessServer. It receives notices (effects of applied entries) directly,
// without encoding them as frames.
type InProcessClient interface {
	// ApplyNotices updates the client's copy of its state.
	ApplyNotices(notices []wire.Notice)
}
