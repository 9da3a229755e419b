//go:build !unix

package lockfsm_test

import (
	"testing"
	"time"
)

var processStart = time.Now()

// cpuTime falls back to elapsed time where there is no getrusage.
func cpuTime(*testing.T) time.Duration { return time.Since(processStart) }
