package client

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// TestMain fails the run if a test left a goroutine. None is ignored.
func TestMain(m *testing.M) {
	testenv.TuneForBubbles()
	goleak.VerifyTestMain(m)
}
