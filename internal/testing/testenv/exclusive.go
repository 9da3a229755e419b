package testenv

import (
	"os"
	"testing"
)

// exclusiveVar is set while a test holds the lock, for its subtests and for the test binaries that it starts.
const exclusiveVar = "QUORUMLOCK_TEST_EXCLUSIVE"

// Exclusive blocks until no other test of this checkout, in any package, runs real replicas, and keeps it so until t
// ends. Clusters that compete for processors miss heartbeats and lose their leaders.
//
// Call it before any deadline starts. The test and its subtests may call it again. Like t.Setenv, it panics in a
// parallel test.
func Exclusive(t testing.TB) {
	t.Helper()
	held := os.Getenv(exclusiveVar) != ""
	t.Setenv(exclusiveVar, "1")
	if !held {
		lockCheckout(t)
	}
}
