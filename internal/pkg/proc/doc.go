// Package proc has what the roles of one node share: its options and clocks, its goroutines, its end, and one
// mutex.
package proc
