package simlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The readings are what they are made for, also in the next version of Go.
func TestReading(t *testing.T) {
	wall := time.Date(2026, 2, 3, 4, 5, 6, 789, time.UTC)
	a, b := reading(wall, time.Second), reading(wall.Add(-time.Hour), 3*time.Second)
	require.True(t, a.Round(0).Equal(wall), a)
	require.Equal(t, 2*time.Second, b.Sub(a), "monotonic")
	require.True(t, a.Before(b))
	require.Equal(t, time.Hour, a.Round(0).Sub(b.Round(0)), "wall")
	require.Equal(t, 7*time.Second, b.Add(5*time.Second).Sub(a))
	require.True(t, b.Add(time.Second).Round(0).Equal(wall.Add(-time.Hour+time.Second)))
	synctest.Test(t, func(t *testing.T) {
		c := NewClock(500)
		from := c.Now()
		woke := c.Timer(time.Second)
		<-woke.C
		require.Equal(t, 2*time.Second, time.Since(c.start), "half the rate")
		require.Equal(t, time.Second, c.Now().Sub(from))
		c.SetWall(time.Hour)
		time.Sleep(time.Second)
		require.Equal(t, 1500*time.Millisecond, c.Now().Sub(from))
		require.Equal(t, time.Hour+3*time.Second, c.Now().Round(0).Sub(from.Round(0)))
		c.Freeze()
		fired := time.Now()
		c.AfterFunc(time.Second, func() { fired = time.Now() })
		time.Sleep(time.Minute)
		c.Thaw()
		synctest.Wait()
		require.Equal(t, fired, time.Now(), "no timer runs in a frozen process")
		from, trust := c.Now(), c.Trust()
		c.Suspend()
		time.Sleep(time.Minute)
		c.Thaw()
		require.Zero(t, c.Since(from))
		require.Equal(t, 30*time.Second, c.Trust()-trust)
	})
}
