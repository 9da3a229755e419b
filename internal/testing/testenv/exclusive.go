package testenv

import (
	"os"
	"testing"
)

// exclusiveVar is set while a test holds the lock, for its subtests and for the test binaries that it starts.
const exclusiveVar = "QUORUMLOCK_TEST_EXCLUSIVE"

// Exclusive is for tests whose load saturates the processors in real time. It blocks until no other such test of this checkout
// runs, in any package, and keeps it so until t ends. Together they would make replicas miss heartbeats.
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
