package testenv

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
)

// TuneForBubbles saves about a third of the CPU time of clusters in bubbles under -short. Their goroutines run in short bursts,
// so an idle second processor mostly spins. More processors find more interleavings, so they stay without -short, and if
// GOMAXPROCS is set. Call it in TestMain. It parses the flags.
func TuneForBubbles() {
	debug.SetGCPercent(400)
	flag.Parse()
	if testing.Short() && os.Getenv("GOMAXPROCS") == "" {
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
