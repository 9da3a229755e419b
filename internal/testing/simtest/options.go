package simtest

import (
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Brisk are options with which little time passes until a leader is found: for tests that are
// not about the defaults.
func Brisk(o *quorumlock.Options) {
	o.ElectionTimeout = 300 * time.Millisecond
	Lasting(o)
}

// Fleeting is Brisk for tests in which sessions end with their lease.
func Fleeting(o *quorumlock.Options) {
	Brisk(o)
	o.SessionTTL = 1500 * time.Millisecond
}

// Lasting has no session end with its lease, however busy the machine is: what the test sees to be
// freed was freed by something else.
func Lasting(o *quorumlock.Options) { o.SessionTTL = time.Minute }

// Loud has each replica's log at Info written to a place of its own.
func Loud(logs map[uint64]*testenv.Lines) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) {
		logs[o.ReplicaID] = &testenv.Lines{}
		o.Logger = slog.New(slog.NewTextHandler(logs[o.ReplicaID], nil))
	}
}

// Unchanged leaves options as they are.
func Unchanged(*quorumlock.Options) {}
