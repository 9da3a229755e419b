//go:build !linux

package main

import "time"

// now reads the monotonic clock that times leases. Only differences between readings are meaningful.
func now() time.Duration { return time.Since(started) }

var started = time.Now()
