package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestKeepalivesOfAllConnectionsCoincide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, host := simulatedConn(t, func() {})
		conns := []*Conn{first}
		for range 8 {
			<-time.After(130 * time.Millisecond)
			c, err := first.t.Dial(t.Context(), 2, host.IP().String()+":7000")
			require.NoError(t, err)
			conns = append(conns, c)
		}
		<-time.After(10 * time.Second)
		synctest.Wait()
		sentAt := make(map[time.Duration]bool)
		for _, c := range conns {
			c.watchdog.mu.Lock()
			sentAt[c.watchdog.peerTimestamp] = true
			c.watchdog.mu.Unlock()
		}
		require.Len(t, sentAt, 1)
		require.NotContains(t, sentAt, time.Duration(0))
	})
}

func TestShortTickKeepsTheIdleTimeout(t *testing.T) {
	for _, phase := range []time.Duration{0, 200 * time.Millisecond, 600 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			c, _ := simulatedConn(t, func() {})
			c.t.cfg.Schedule.Restart()
			<-time.After(phase)
			silent := c.t.newConn(nil, 3)
			w := &silent.watchdog
			w.timer = time.NewTimer(0)
			w.reading.Store(true)
			w.received.Store(true)
			start := time.Now()
			for !silent.checkIdle() {
				<-w.timer.C
			}
			require.InDelta(t, c.t.baseTimeoutTimes(initialIdleFactor), time.Since(start), float64(time.Millisecond))
		})
	}
}
