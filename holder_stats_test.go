package quorumlock

import (
	"fmt"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

// An acquire that is counted takes no more memory than one that is not.
func TestCountingTakesNoMemory(t *testing.T) {
	n := newTestHolder(clock.New())
	n.beginStatsLocked()
	h := new(claim)
	h.to(claimQueued)
	names := make([]string, 1000)
	for i := range names {
		names[i] = fmt.Sprint("name ", i)
	}
	i := 0
	took := testing.AllocsPerRun(1000, func() {
		r := request{name: names[i%len(names)]}
		h.at, i = n.asked(), i+1
		n.mu.Lock()
		defer n.mu.Unlock()
		n.stats.asked(&r)
		n.stats.entered()
		n.stats.granted(h)
		n.stats.forgotten(h)
		n.stats.refused(RefusalHeld)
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
			n := newTestHolder(clock.New())
			if counted {
				n.beginStatsLocked()
			}
			n.mu.Lock()
			defer n.mu.Unlock()
			h := new(claim)
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				r := request{name: names[i%len(names)]}
				h.at = n.asked()
				n.stats.asked(&r)
				n.stats.granted(h)
				n.stats.forgotten(h)
			}
		})
	}
}
