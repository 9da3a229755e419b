// Package testenv is what tests of several packages need: random sources with a seed that is
// printed, sizes that suit the machine, and what tests of real replicas on loopback share.
package testenv

import (
	"runtime"
	"time"
)

// LongVar is the environment variable that has some tests take longer: the processes' holder is
// killed or stopped with the default TTL, the linearizable histories of the real engine take a
// minute, and a rolling restart has 250 restarts.
const LongVar = "QUORUMLOCK_TEST_LONG"

// HeapInUse returns how many bytes of the heap are in use.
func HeapInUse() int {
	runtime.GC()
	runtime.GC() // what a sync.Pool holds survives the first
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Breathe is called between the calls of a caller that goes on for as long as a test lasts. Without a pause, it takes
// the processors that the replicas and other tests need.
func Breathe() { time.Sleep(5 * time.Millisecond) }

// IsClosed reports whether c is closed. Nothing may be sent on it.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
