package lab

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A clock goes at its rates, each for as long as it was set.
func TestClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewClock()
		shows := func(want time.Duration) {
			t.Helper()
			require.Equal(t, want, c.Now()-time.Hour)
		}
		lapse := func() { <-time.After(time.Second) }
		shows(0)
		lapse()
		shows(time.Second)
		c.SetRate(0)
		lapse()
		shows(time.Second)
		c.SetRate(0.5)
		lapse()
		c.SetRate(4)
		lapse()
		shows(5500 * time.Millisecond)
		c.Advance(time.Minute)
		c.SetRate(1)
		lapse()
		shows(66500 * time.Millisecond)
	})
}
