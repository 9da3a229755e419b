package quorumlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// ownClaims describes what a client has, as far as an excerpt can change it.
func ownClaims(n *Node) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var has []string
	for _, g := range n.groups {
		for _, p := range g.sessions {
			has = append(has, fmt.Sprint(g.index, p.id, p.opened, p.state))
			for c := range p.claims.all() {
				mode := ModeExclusive
				if m := c.more.Load(); m != nil {
					mode = m.mode
				}
				has = append(has, fmt.Sprint(g.index, p.id, c.names(), c.seq, claimState(c.now.Load()), mode, c.token, c.batch))
			}
		}
	}
	slices.Sort(has)
	return has
}

// Whatever a client holds and waits for, once all is quiet it knows just what each replica has of it. An excerpt then changes nothing, and
// the next link begins without one. While something is different, there is one.
func TestClientKnowsWhatItWouldBeShown(t *testing.T) {
	inSimWithClientsOf(t, 2, func(t *testing.T, _ *sim, l *links, client func() *Node) {
		ctx, rng, c := soon(t), rand.New(rand.NewPCG(4, 4)), client()
		shownBy := func(id uint64, g *group) (sum lockfsm.Sum, excerpt []byte) {
			l.nodes[id].groups[g.index].fsm.view(func(state lockfsm.View) {
				sum, _ = state.Sum(state.Registry().Process(c.self.Replica, c.self.Epoch), wire.Version)
				excerpt, _ = state.Excerpt(c.self, wire.Version)
			})
			return sum, excerpt
		}
		var holds []*Hold
		for i := range 150 {
			name := fmt.Sprint("lock ", rng.IntN(12))
			short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			options := [][]AcquireOption{nil, {Shared()}, {Linger(time.Second)}, {MaxHold(time.Minute), LockDelay(time.Second)}}[rng.IntN(4)]
			switch who := []*Node{c, c, c, l.nodes[1]}[rng.IntN(4)]; rng.IntN(5) {
			case 0:
				if h, err := who.AcquireAll(short, []string{name, "lock 3", "lock 4"}); err == nil {
					holds = append(holds, h)
				}
			case 1: // whoever waits is there when the link begins
				go func() { _, _ = who.Acquire(ctx, name, options...) }()
			case 2, 3:
				if h, err := who.Acquire(short, name, options...); err == nil {
					holds = append(holds, h)
				}
			default:
				if len(holds) > 0 {
					k := rng.IntN(len(holds))
					if rng.IntN(4) > 0 {
						_ = holds[k].Release(ctx)
					} else {
						_ = holds[k].Downgrade(ctx)
					}
				}
			}
			cancel()
			elapse(200 * time.Millisecond)
			synctest.Wait()
			for _, g := range c.groups {
				sum, excerpt := shownBy(1+uint64(i%5), g)
				require.Equal(t, sum, g.known())
				before := ownClaims(c)
				require.NoError(t, g.adopt(excerpt))
				require.Equal(t, before, ownClaims(c))
			}
		}
		require.NotEmpty(t, ownClaims(c))
	})
}

// overheard is a client's end of a link that tells of what it hears.
type overheard struct {
	link.Stream
	tell func(frame []byte)
}

func (o overheard) Receive() ([]byte, error) {
	frame, err := o.Stream.Receive()
	if err == nil {
		o.tell(frame)
	}
	return frame, err
}

// A client that is linked again is not shown what it knows. If a lock was revoked meanwhile, it is shown what it has.
func TestNextLinkSaysNothingTwice(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, s *sim, l *links, _ func() *Node) {
		ctx, empty, full := soon(t), atomic.Int32{}, atomic.Int32{}
		c, err := openClient(ctx, Options{trust: s.options(1).trust}, func(ctx context.Context) (link.Stream, error) {
			stream, err := l.dial(ctx)
			return overheard{stream, func(frame []byte) {
				switch {
				case frame[0] != frameState:
				case len(frame) == 2:
					empty.Add(1)
				default:
					full.Add(1)
				}
			}}, err
		})
		require.NoError(t, err)
		defer c.Close()
		kept, err := c.Acquire(ctx, "kept")
		require.NoError(t, err)
		revoked, err := c.Acquire(ctx, "revoked", Shared())
		require.NoError(t, err)
		require.EqualValues(t, 1, full.Load())

		l.cut(3)
		elapse(2 * DefaultSessionTTL)
		require.EqualValues(t, 1, empty.Load())
		require.EqualValues(t, 1, full.Load())
		require.NoError(t, kept.Err())

		l.cut()
		require.NoError(t, l.nodes[1].Admin().ForceRelease(ctx, "revoked", revoked.Token(), Audit{By: "test", Reason: "test"}))
		elapse(100 * time.Millisecond) // until every replica has applied it
		l.way.Reach(4)
		elapse(DefaultSessionTTL / 2)
		require.EqualValues(t, 2, full.Load())
		require.ErrorIs(t, revoked.Err(), ErrLost)
		require.NoError(t, kept.Validate(ctx))
	})
}
