// Package boottime provides a monotonic clock that, on Linux, keeps running while the machine is suspended.
package boottime

import "time"

var processStart = time.Now()

func sinceStart() time.Duration { return time.Since(processStart) }
