package simulation

import (
	"os"
	"runtime/debug"
	"sync"
	"testing"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400) // a run allocates far more than it keeps
	}
	testenv.WaitInParallel() // for realEngine
	m.Run()
}

var realEngine sync.Mutex

// besideSimulatedLogs is t.Parallel for tests of the real engine. They run one at a time, since dragonboat's logger is global and
// would call from one bubble into another.
func besideSimulatedLogs(t *testing.T) {
	t.Parallel()
	realEngine.Lock()
	t.Cleanup(realEngine.Unlock)
}
