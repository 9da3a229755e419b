package session_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// prompted is a client's end of a link, into which a test can put frames as if the replica had said them.
type prompted struct {
	link.Stream
	frames chan []byte
}

// prompt passes on what comes over a link, beside whatever else is sent to frames.
func prompt(s link.Stream, frames chan []byte) link.Stream {
	go func() {
		defer close(frames)
		for frame, err := s.Receive(); err == nil; frame, err = s.Receive() {
			frames <- frame
		}
	}()
	return prompted{s, frames}
}

func (p prompted) Receive() ([]byte, error) {
	if frame, ok := <-p.frames; ok {
		return frame, nil
	}
	return nil, io.EOF
}

// Whatever a client holds and waits for, once all is quiet it knows just what each replica has of it. An excerpt then changes nothing, and
// the next link begins without one. While something is different, there is one.
func TestClientKnowsWhatItWouldBeShown(t *testing.T) {
	simtest.RunWithClientsOf(t, 2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx, rng, heard := simtest.Soon(t), rand.New(rand.NewPCG(4, 4)), make(chan []byte, 100)
		var dials atomic.Int32
		c, err := simtest.OpenClient(ctx, quorumlock.Options{}, func(ctx context.Context) (link.Stream, error) {
			if dials.Add(1) > 1 {
				return nil, errors.New("it has one link")
			}
			s, err := l.Dial(ctx)
			if err != nil {
				return nil, err
			}
			return prompt(s, heard), nil
		})
		require.NoError(t, err)
		defer c.Close()
		self := probe.Self(c)
		shownBy := func(id uint64, group int) (sum lockfsm.Digest, snapshot []byte) {
			probe.View(l.Nodes[id], group, func(state lockfsm.View) {
				sum, _ = state.Digest(state.Registry().Process(self.Replica, self.Epoch), wire.Version)
				snapshot, _ = state.ClientSnapshot(self, wire.Version)
			})
			return sum, snapshot
		}
		var holds []*quorumlock.Hold
		for i := range 150 {
			name := fmt.Sprint("lock ", rng.IntN(12))
			short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			options := [][]quorumlock.AcquireOption{nil, {quorumlock.Shared()}, {quorumlock.Linger(time.Second)}, {quorumlock.MaxHold(time.Minute), quorumlock.LockDelay(time.Second)}}[rng.IntN(4)]
			switch who := []*quorumlock.Node{c, c, c, l.Nodes[1]}[rng.IntN(4)]; rng.IntN(5) {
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
			simtest.Elapse(200 * time.Millisecond)
			synctest.Wait()
			for group := range 2 {
				sum, snapshot := shownBy(1+uint64(i%5), group)
				known, before := session.ProbeOwnState(probe.Parts(c).Manager, group)
				require.Equal(t, sum, known)
				heard <- protocol.GroupFrame(protocol.FrameSnapshot, group, snapshot)
				synctest.Wait()
				require.NotZero(t, c.Stats().Links, "it has accepted the excerpt")
				_, after := session.ProbeOwnState(probe.Parts(c).Manager, group)
				require.Equal(t, before, after)
			}
		}
		require.NotZero(t, session.ProbeRequests(probe.Parts(c).Manager))
		require.EqualValues(t, 1, dials.Load())
	})
}

// A client that is linked again is not shown what it knows. If a lock was revoked meanwhile, it is shown what it has.
func TestNextLinkSaysNothingTwice(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx, empty, full := simtest.Soon(t), atomic.Int32{}, atomic.Int32{}
		c, err := simtest.OpenClient(ctx, quorumlock.Options{}, func(ctx context.Context) (link.Stream, error) {
			stream, err := l.Dial(ctx)
			return simtest.Overheard{Stream: stream, Tell: func(frame []byte) {
				switch {
				case frame[0] != protocol.FrameSnapshot:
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
		revoked, err := c.Acquire(ctx, "revoked", quorumlock.Shared())
		require.NoError(t, err)
		require.EqualValues(t, 1, full.Load())

		l.Cut(3)
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		require.EqualValues(t, 1, empty.Load())
		require.EqualValues(t, 1, full.Load())
		require.NoError(t, kept.Err())

		l.Cut()
		require.NoError(t, l.Nodes[1].Admin().ForceRelease(ctx, "revoked", revoked.Token(), quorumlock.Audit{By: "test", Reason: "test"}))
		simtest.Elapse(100 * time.Millisecond) // until every replica has applied it
		l.Way.SetReachable(4)
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		require.EqualValues(t, 2, full.Load())
		require.ErrorIs(t, revoked.Err(), quorumlock.ErrLost)
		require.NoError(t, kept.Validate(ctx))
	})
}
