package locktest_test

import (
	"flag"
	"log"
	"testing"

	"go.uber.org/goleak"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// TestMain fails the run if a cluster left a goroutine. None is ignored.
func TestMain(h *testing.M) {
	testenv.TuneForBubbles()
	// These wait for seconds of real time, and an example cannot call testenv.SkipRealTime.
	if skip := flag.Lookup("test.skip").Value; testing.Short() && !testenv.Race && skip.String() == "" {
		if err := skip.Set("^ExampleCluster_(Client|Partition)$"); err != nil {
			log.Fatal(err)
		}
	}
	goleak.VerifyTestMain(h)
}
