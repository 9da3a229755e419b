package client_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The client's first replica fails. It owns none of the slots in which the client has holds. Calls that wait for the
// failover must not pass for an overload, which would delay the other links.
func TestQuietClientOutlivesItsRelay(t *testing.T) {
	for _, fault := range []string{"closed", "shutdown", "frozen", "isolated", "frozen with the next"} {
		for _, calls := range []int{3, 0}[:testenv.Sized(t, 2, 1)] {
			for phase := range testenv.Sized(t, 4, 1) {
				t.Run(fmt.Sprintf("%s/%d calls/%d", fault, calls, phase), func(t *testing.T) {
					simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
						client := simtest.WatchClient(t, l, nil, 5, 4, 3, 2, 1)
						defer client.Close()
						client.Way.SetFaults(simtest.Slow(2 * time.Millisecond))
						var holds []*quorumlock.Hold
						for slot := range shard.Slots {
							holds = append(holds, simtest.Acquired(t, client.Node, simtest.NameInSlot(slot, 0)))
							simtest.Elapse(170 * time.Millisecond)
						}
						require.EqualValues(t, 2, simtest.SlotOwner(l.Node(1), 0))
						simtest.Elapse(3*time.Second + time.Duration(phase)*270*time.Millisecond)
						switch fault {
						case "closed":
							_ = l.Node(5).Close()
						case "shutdown":
							_ = l.Node(5).Shutdown(simtest.Soon(t))
						case "isolated":
							s.Cut(5)
						case "frozen with the next":
							illnesses["frozen"](s, l, 4)
							defer l.SetPaused(4, false)
							fallthrough
						default:
							illnesses["frozen"](s, l, 5)
							defer l.SetPaused(5, false)
						}
						var callers sync.WaitGroup
						for i := range calls {
							callers.Go(func() { _, _ = client.Acquire(simtest.Soon(t), simtest.NameInSlot(i, 1+i)) })
						}
						assert.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))
						callers.Wait()
						s.Heal()
					})
				})
			}
		}
	}
}

// A severedHost silently loses what it sends to one replica over streams.
type severedHost struct {
	raft.Host
	from *atomic.Uint64
}

type severedStream struct {
	raft.Stream
	lost func() bool
}

func (s severedStream) Send(frame []byte) error {
	if s.lost() {
		return nil
	}
	return s.Stream.Send(frame)
}

func (h severedHost) Connect(ctx context.Context, to uint64) (raft.Stream, error) {
	s, err := h.Host.Connect(ctx, to)
	if err != nil {
		return nil, err
	}
	return severedStream{s, func() bool { return h.from.Load() == to }}, nil
}

func TestQuietClientOutlivesARelayThatCannotReachTheOwner(t *testing.T) {
	for phase := range testenv.Sized(t, 6, 1) {
		trip := []time.Duration{0, 50 * time.Millisecond, 150 * time.Millisecond}[phase/2]
		t.Run(fmt.Sprint(trip, "/", phase), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simtest.NewLog(1, 5)
				var severed [6]atomic.Uint64
				id := 0
				nodes := s.OpenAllWrapped(t, func(h raft.Host) raft.Host { id++; return severedHost{h, &severed[id]} })
				l := simtest.NewLinks(nodes)
				defer func() {
					for _, n := range nodes {
						_ = n.Close()
					}
					l.Serving.Wait()
				}()
				simtest.AwaitReady(t, nodes)
				order := simtest.SlotOrder(l.Node(1))
				client := simtest.WatchClient(t, l, nil, order[4], order[3], order[2], order[1], order[0])
				defer client.Close()
				client.Way.SetFaults(simtest.Slow(trip))
				h := simtest.Acquired(t, client.Node, "fast/job")
				simtest.Elapse(3*time.Second + time.Duration(phase)*210*time.Millisecond)
				severed[order[4]].Store(order[0])
				stalls := 0
				for began := time.Now(); time.Since(began) < 40*time.Second; simtest.Elapse(500 * time.Millisecond) {
					start := time.Now()
					require.NoError(t, h.Validate(simtest.Soon(t)))
					if time.Since(start) > trip+200*time.Millisecond {
						stalls++
					}
				}
				require.LessOrEqual(t, stalls, 1, "the link does not return to that relay")
			})
		})
	}
}

func TestRelaysRejectionPrecedesTheNoticesOfItsBatch(t *testing.T) {
	for rank := range 2 {
		t.Run(fmt.Sprint(rank), func(t *testing.T) {
			withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
				l.Caller.Quotas = []quorumlock.Quota{{Prefix: "fast/", Holds: 1}}
				c := simtest.WatchClient(t, l, nil, order[rank])
				defer c.Close()
				simtest.Acquired(t, c.Node, simtest.NameInSlot(0, 0))
				c.ToSlots.Store(0)
				for range 20 {
					_, err := c.TryAcquire(simtest.Soon(t), simtest.NameInSlot(0, 1))
					require.ErrorIs(t, err, quorumlock.ErrQuota)
				}
				require.Equal(t, 20, int(c.ToSlots.Load()))
			})
		})
	}
}
