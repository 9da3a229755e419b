package session

import (
	"fmt"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

// An acquire that is counted takes no more memory than one that is not.
func TestCountingTakesNoMemory(t *testing.T) {
	m := newTestManager(clock.New())
	m.enableStatsLocked()
	h := new(lockRequest)
	h.rawState.Store(uint32(requestQueued))
	names := make([]string, 1000)
	for i := range names {
		names[i] = fmt.Sprint("name ", i)
	}
	i := 0
	took := testing.AllocsPerRun(1000, func() {
		r := AcquireArgs{Name: names[i%len(names)]}
		h.waitOrHoldStart, i = m.requestTime(), i+1
		m.Mu.Lock()
		defer m.Mu.Unlock()
		m.stats.recordAcquire(&r)
		m.stats.recordEntry()
		m.stats.recordGrant(h)
		m.stats.recordDone(h)
		m.stats.recordRefusal(locktype.RefusalHeld)
	})
	require.Zero(t, took)
}

// The time is for all that counting adds to one acquire and its release, with more names than are kept: each call is then a name that takes
// another's place, which is the worst there is. Two more readings of the clock come
// with each batch, however many calls are in it.
func BenchmarkCounting(b *testing.B) {
	names := make([]string, 1<<16)
	for i := range names {
		names[i] = fmt.Sprintf("%060d", i)
	}
	for _, counted := range []bool{false, true} {
		b.Run(fmt.Sprintf("counted=%t", counted), func(b *testing.B) {
			m := newTestManager(clock.New())
			if counted {
				m.enableStatsLocked()
			}
			m.Mu.Lock()
			defer m.Mu.Unlock()
			h := new(lockRequest)
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				r := AcquireArgs{Name: names[i%len(names)]}
				h.waitOrHoldStart = m.requestTime()
				m.stats.recordAcquire(&r)
				m.stats.recordGrant(h)
				m.stats.recordDone(h)
			}
		})
	}
}
