package proctest

import (
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"
)

// roleVar makes a run of the test binary one process of a test instead: see
// proctest_test.go.
const roleVar = "QUORUMLOCK_TEST_ROLE"

// TestMain fails the run if a test left a goroutine. None is ignored.
func TestMain(m *testing.M) {
	if role := os.Getenv(roleVar); role != "" {
		os.Exit(playRole(role))
	}
	code := m.Run()
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}
