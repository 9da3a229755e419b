package testenv

import (
	"flag"
	"runtime"
	"runtime/debug"
)

// TuneForBubbles saves about a third of the CPU time of clusters in bubbles. Their goroutines run in short bursts, so a second
// processor mostly spins. Call it in TestMain; -cpu overrides it.
func TuneForBubbles() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)
}

// WaitInParallel raises the default of -parallel, which is the number of processors, for a package whose parallel tests mostly
// wait. Call it in TestMain, before the flags are parsed.
func WaitInParallel() {
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
}
