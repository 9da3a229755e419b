package machine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSlowYieldsBecomeRare(t *testing.T) {
	for wait, want := range map[time.Duration]int{time.Millisecond: 1000, 400 * time.Millisecond: 10} {
		synctest.Test(t, func(t *testing.T) {
			y, yields := newYielder(), 0
			y.gosched = func() {
				yields++
				time.Sleep(wait)
			}
			y.yield()
			require.Zero(t, yields, "a short task")
			for range 1000 {
				time.Sleep(time.Millisecond)
				y.yield()
			}
			require.Equal(t, want, yields)
		})
	}
}
