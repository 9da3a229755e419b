package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// now reads a monotonic clock that keeps running while the machine is suspended. Only differences between readings are
// meaningful. Go's monotonic clock stops during suspension on Linux, so a process that slept through its lease would
// still consider the lease valid.
func now() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return time.Since(started)
	}
	return time.Duration(t.Nano())
}

var started = time.Now()
