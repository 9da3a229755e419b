package locktest_test

import (
	"testing"

	"go.uber.org/goleak"
)

// TestMain fails the run if a cluster left a goroutine. None is ignored.
func TestMain(h *testing.M) {
	goleak.VerifyTestMain(h)
}
