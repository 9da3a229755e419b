package testenv

import (
	"flag"
	"runtime"
	"runtime/debug"
	"testing"
)

// TuneForBubbles saves about a third of the CPU time of clusters in bubbles under -short. Their goroutines run in short bursts,
// so a second processor mostly spins. The full run keeps it, since it finds more interleavings. Call it in TestMain. It parses the flags.
func TuneForBubbles() {
	debug.SetGCPercent(400)
	if flag.Parse(); testing.Short() {
		runtime.GOMAXPROCS(1)
	}
}

// WaitInParallel raises the default of -parallel, which is the number of processors, for a package whose parallel tests mostly
// wait. Call it in TestMain, before the flags are parsed.
func WaitInParallel() {
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
}
