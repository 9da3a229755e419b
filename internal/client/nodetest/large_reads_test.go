package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A downlink is the bandwidth that the connections of a client share. Its buffer has no bound, so the replica's writes never
// block, and a frame waits for all that were sent before it on its connection.
type downlink struct {
	bytesPerSecond int

	mu        sync.Mutex
	busyUntil time.Time
}

func (d *downlink) wrap(s link.Stream) link.Stream {
	ctx, cancel := context.WithCancel(context.Background())
	return downlinkStream{s, d, ctx.Done(), cancel}
}

// reserve returns the time until so many more bytes have arrived.
func (d *downlink) reserve(bytes int) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	wait := max(time.Until(d.busyUntil), 0) + time.Duration(bytes)*time.Second/time.Duration(d.bytesPerSecond)
	d.busyUntil = time.Now().Add(wait)
	return wait
}

type downlinkStream struct {
	link.Stream
	of     *downlink
	closed <-chan struct{}
	close  func()
}

func (s downlinkStream) Receive() ([]byte, error) {
	const segment = 4 << 10 // connections take turns
	frame, err := s.Stream.Receive()
	for left := len(frame); left > 0; left -= segment {
		select {
		case <-time.After(s.of.reserve(min(left, segment))):
		case <-s.closed:
			return nil, io.ErrClosedPipe
		}
	}
	return frame, err
}

func (s downlinkStream) Close() {
	s.close()
	s.Stream.Close()
}

func holdShared(t *testing.T, n *quorumlock.Node, count int, name func(i int) string, value string) []*quorumlock.Hold {
	holds, ctx := make([]*quorumlock.Hold, count), simtest.Soon(t)
	require.NoError(t, callEvery(0, count, func(i int) (err error) {
		holds[i], err = n.Acquire(ctx, name(i), quorumlock.Shared(), quorumlock.Value(value))
		return err
	}))
	return holds
}

// Each read is over a megabyte, which takes longer than a lease of either tier at 1 Mbit/s.
func TestLargeReadOnASlowLinkCostsNoLock(t *testing.T) {
	const locks = 1200
	for method, read := range map[string]func(ctx context.Context, n *quorumlock.Node, prefix string) (seen int, err error){
		"Watch": func(ctx context.Context, n *quorumlock.Node, prefix string) (seen int, err error) {
			for e, err := range n.Watch(ctx, prefix) {
				if err != nil || e.Kind == quorumlock.EventSynced {
					return seen, err
				}
				if e.Kind == quorumlock.EventMissed {
					break
				}
				seen += len(e.Locks)
			}
			return seen, errors.New("the watch restarted or ended before it had caught up")
		},
		"List": func(ctx context.Context, n *quorumlock.Node, prefix string) (seen int, err error) {
			for _, err := range n.List(ctx, prefix) {
				if err != nil {
					return seen, err
				}
				seen++
			}
			return seen, nil
		},
		"Describe": func(ctx context.Context, n *quorumlock.Node, prefix string) (int, error) {
			var seen atomic.Int32
			err := callEvery(0, locks, func(i int) error {
				info, err := n.Describe(ctx, fmt.Sprint(prefix, i))
				seen.Add(int32(len(info.Holders)))
				return err
			})
			return int(seen.Load()), err
		},
	} {
		for tier, prefix := range map[string]string{"strict": "item/", "fast": "fast/item/"} {
			t.Run(method+" "+tier, func(t *testing.T) {
				inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
					holdShared(t, c.links.Node(2), locks, func(i int) string { return fmt.Sprint(prefix, i) }, strings.Repeat("v", 1000))
					client, _ := c.connect(1, quorumlock.Options{}, (&downlink{bytesPerSecond: 125_000}).wrap)
					strict, err := client.Acquire(simtest.Soon(t), "own")
					require.NoError(t, err)
					own := append(holdInEachSlot(t, client), strict)
					ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
					defer cancel()
					seen, err := read(ctx, client, prefix)
					for _, h := range own {
						require.NoError(t, h.Err())
					}
					require.NoError(t, err)
					require.Equal(t, locks, seen)
				})
			})
		}
	}
}

func TestValidateDownloadsNoOtherHolders(t *testing.T) {
	for _, name := range []string{"catalog", "fast/catalog"} {
		t.Run(name, func(t *testing.T) {
			inIdleCluster(t, 0, func(t *testing.T, c *idleCluster) {
				var bytes atomic.Int64
				client, _ := c.connect(1, quorumlock.Options{}, func(s link.Stream) link.Stream {
					return simtest.Overheard{Stream: s, Tell: func(frame []byte) { bytes.Add(int64(len(frame))) }}
				})
				same := func(int) string { return name }
				h := holdShared(t, client, 1, same, "")[0]
				download := func() int64 {
					simtest.Elapse(time.Millisecond)
					bytes.Store(0)
					for range 10 {
						require.NoError(t, h.Validate(simtest.Soon(t)))
					}
					return bytes.Load()
				}
				alone := download()
				holdShared(t, client, 50, same, "")
				holdShared(t, c.links.Node(2), 50, same, "")
				require.Less(t, download(), 2*alone)
			})
		})
	}
}

// The reads wait for the cluster, which needs milliseconds, and not for a timer.
func TestBurstOfValidatesSucceeds(t *testing.T) {
	for tier, prefix := range map[string]string{"strict": "order/", "fast": "fast/order/"} {
		t.Run(tier, func(t *testing.T) {
			inIdleCluster(t, 4*time.Millisecond, func(t *testing.T, c *idleCluster) {
				client, _ := c.connect(1, quorumlock.Options{}, nil)
				holds := holdShared(t, client, 3000, func(i int) string { return fmt.Sprint(prefix, i) }, "")
				ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
				defer cancel()
				require.NoError(t, callEvery(0, len(holds), func(i int) error { return holds[i].Validate(ctx) }))
			})
		})
	}
}

func TestAuthorizedReadsHaveFlowControl(t *testing.T) {
	for rank := range 2 {
		t.Run(fmt.Sprint(rank), func(t *testing.T) {
			withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
				l.Caller.Authorize = denyAcquires
				name := simtest.NameInSlot(0, 0)
				for range 200 {
					simtest.Acquired(t, l.Node(order[0]), name, quorumlock.Shared())
				}
				var got atomic.Int64
				c := simtest.WatchClient(t, l, rewriting(func(f []byte) []byte { got.Add(int64(len(f))); return f }), order[rank])
				defer c.Close()
				simtest.Acquired(t, c.Node, name, quorumlock.Shared())
				c.Way.SetFaults(simtest.Slow(100 * time.Millisecond))
				got.Store(0)
				go func() { _, _ = c.Describe(t.Context(), name) }()
				simtest.Elapse(150 * time.Millisecond)
				require.Less(t, int(got.Load()), 8<<10, "bytes before the first acknowledgment")
			})
		})
	}
}

func TestResponseWindowAdaptsToALongerPath(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, _ []uint64) {
		for range 1000 {
			simtest.Acquired(t, l.Node(1), "big", quorumlock.Shared())
		}
		c := simtest.WatchClient(t, l, nil, 1)
		defer c.Close()
		for _, trip := range []time.Duration{1, 100, 100} {
			c.Way.SetFaults(simtest.Slow(trip * time.Millisecond))
			began := time.Now()
			_, err := c.Describe(simtest.Soon(t), "big")
			require.NoError(t, err)
			require.LessOrEqual(t, time.Since(began), 2*time.Second, "the smallest window would take ten times as long")
		}
	})
}
