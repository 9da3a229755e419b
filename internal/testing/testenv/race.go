//go:build race

package testenv

// Race makes tests of sheer size smaller: the race detector slows them
// down tenfold, and they have one goroutine.
const Race = true
