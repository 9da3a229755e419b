package replica

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slowDials returns three replicas, and a function that delays the first one's new connections to another.
func slowDials(t *testing.T) (first *Replica, delay func(to uint64, by time.Duration)) {
	c := newSimulatedReplicas(t, 3)
	delays := make(map[string]*atomic.Int64)
	for _, o := range c.options {
		delays[o.Address] = new(atomic.Int64)
	}
	c.change(1, func(o *Config) {
		o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			select {
			case <-time.After(time.Duration(delays[address].Load())):
				return c.network.Dial(ctx, address)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	})
	c.openAll()
	c.propose(1, "met by all")
	c.settle()
	return c.running[1].host.(*Replica), func(to uint64, by time.Duration) { delays[c.options[to].Address].Store(int64(by)) }
}

func TestHandshakeTimeoutGrowsUntilAQuorumResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, delay := slowDials(t)
		delay(2, r.baseHandshakeTimeout()*3/2)
		delay(3, r.baseHandshakeTimeout()*3/2)
		accepted, _ := r.handshake(t.Context(), []uint64{1, 2, 3})
		require.Empty(t, accepted)
		accepted, _ = r.handshake(t.Context(), []uint64{1, 2, 3})
		require.ElementsMatch(t, []uint64{2, 3}, accepted)
	})
}

func TestDeadHostDoesNotGrowTheHandshakeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, delay := slowDials(t)
		delay(3, time.Hour)
		for range 3 {
			start := time.Now()
			accepted, _ := r.handshake(t.Context(), []uint64{1, 2, 3})
			require.Equal(t, []uint64{2}, accepted)
			require.Equal(t, r.baseHandshakeTimeout(), time.Since(start))
		}
	})
}
