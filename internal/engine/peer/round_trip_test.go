package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A connection's queue in a proxy does not delay the keepalives of another one.
func TestRoundTripIsThatOfTheCongestedConnection(t *testing.T) {
	for name, bulk := range map[string]bool{"messages": false, "snapshot": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				idle, host := simulatedConn(t, func() {})
				host.SetProxy(&simnet.Proxy{Buffer: 16 << 20})
				host.SetBandwidth(100_000)
				time.Sleep(100 * time.Millisecond) // so that their keepalives take turns
				busy, err := idle.t.Dial(t.Context(), 2, host.IP().String()+":7000")
				require.NoError(t, err)
				if bulk {
					require.NoError(t, busy.RequestAck())
				}
				for i := range 200 {
					require.NoError(t, busy.Send(kindTest, make([]byte, 15_000)))
					time.Sleep(100 * time.Millisecond)
					if took := idle.t.RoundTrip(2); i >= 100 {
						require.Equal(t, !bulk, took > time.Second, "round trip of %v", took)
					}
				}
				busy.Close()
				time.Sleep(time.Second)
				require.Less(t, idle.t.RoundTrip(2), time.Second)
			})
		})
	}
}

// A proposal that was sent on it is not in flight, and a renewal must not wait for it.
func TestClosedConnectionHasNoRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, host := simulatedConn(t, func() {})
		host.SetRoundTrip(700 * time.Millisecond)
		time.Sleep(5 * time.Second)
		require.InDelta(t, 700*time.Millisecond, conn.t.RoundTrip(2), float64(time.Millisecond))
		conn.Close()
		require.Zero(t, conn.t.RoundTrip(2))
	})
}
