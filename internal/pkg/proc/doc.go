// Package proc provides the runtime environment that the components of one node share: options, clocks, goroutine
// tracking, shutdown and a common mutex. It also measures the scheduling delay of the process.
package proc
