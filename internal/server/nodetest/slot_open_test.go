package server_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/queue"
)

// A rawOpener opens slot 0 without the library, always with the same secret.
type rawOpener struct {
	t    *testing.T
	conn *mux.Conn
}

func newRawOpener(t *testing.T, l *simtest.Links, replica uint64) rawOpener {
	require.NoError(t, simtest.Acquired(t, l.Node(1), simtest.NameInSlot(0, 0)).Release(simtest.Soon(t))) // so that the slot has an owner
	synctest.Wait()
	l.Cut(replica)
	s, err := l.Dial(t.Context())
	require.NoError(t, err)
	hello := protocol.Hello{Secret: []byte(rand.Text() + rand.Text())[:sha256.Size], TTL: time.Minute, Level: wire.Version, Revision: protocol.Revision}
	require.NoError(t, s.Send(protocol.JSONFrame(protocol.FrameHello, hello)))
	conn := mux.New(mux.Config{Send: s.Send, Close: s.Close, MaxUnread: 1 << 20, Go: func(f func()) bool { go f(); return true }})
	go conn.Serve(t.Context(), func() ([]byte, error) {
		for {
			if frame, err := s.Receive(); err != nil || protocol.IsStreamsFrame(frame) {
				return frame, err
			}
		}
	})
	return rawOpener{t, conn}
}

// send sends frames on a new stream. It marks all as deferrable, which must not get a batch past a relay's checks.
func (o rawOpener) send(frames ...[]byte) *mux.Stream {
	synctest.Wait() // a write in progress would take the first frame alone, and the refusal could overtake the rest
	s, err := o.conn.Open(false)
	require.NoError(o.t, err)
	for _, frame := range frames {
		require.True(o.t, s.TrySendDeferrable(frame, time.Millisecond))
	}
	simtest.Elapse(200 * time.Millisecond)
	return s
}

func slotOpen(age time.Duration) *protocol.SlotHello {
	return &protocol.SlotHello{Open: &protocol.SlotOpen{TTL: time.Minute, Level: wire.Version, SentAt: time.Now().Add(-age).UnixMilli()}}
}

// provisionalBatch opens a session and acquires names in it.
func provisionalBatch(number uint64, names ...string) []byte {
	e := wire.Entry{Replica: protocol.ProvisionalID.Replica, Epoch: protocol.ProvisionalID.Epoch, Batch: number,
		Commands: []wire.Command{{Op: wire.Open, Session: number, TTL: 60_000}}}
	for i, name := range names {
		e.Commands = append(e.Commands, wire.Command{Op: wire.Acquire, Session: number, RequestSeq: 10*number + uint64(i), Name: name, Mode: uint8(queue.Exclusive)})
	}
	return protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &e))
}

func requireFastLocks(t *testing.T, l *simtest.Links, want int) {
	t.Helper()
	locks, err := simtest.ListOf(l.Node(1), simtest.Soon(t), "fast/")
	require.NoError(t, err)
	require.Len(t, locks, want)
}

func TestStaleOpenIsRefused(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		o, batch := newRawOpener(t, l, 1), provisionalBatch(1, simtest.NameInSlot(0, 0))
		o.send(slotOpen(quorumlock.DefaultElectionTimeout*31/10).Frame(), batch)
		requireFastLocks(t, l, 0)
		o.send(slotOpen(quorumlock.DefaultElectionTimeout/10).Frame(), batch)
		requireFastLocks(t, l, 1)
	})
}

func TestOpenAfterAHandshakeIsRefused(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		o := newRawOpener(t, l, 1)
		o.send(new(protocol.SlotHello).Frame(), protocol.JSONFrame(protocol.FrameHello, slotOpen(0).Open.Hello())).Close()
		_, err := o.send(slotOpen(0).Frame(), provisionalBatch(1, simtest.NameInSlot(0, 0))).Receive()
		require.ErrorIs(t, err, mux.ErrClosed)
		requireFastLocks(t, l, 0)
	})
}

func TestOpenIsSubjectToQuotasAndAuthorize(t *testing.T) {
	names := inSlotZero("fast/", 4)
	for name, caller := range map[string]link.Caller{
		"quota": {Quotas: []quorumlock.Quota{{Prefix: "fast/", Holds: 1}}},
		"Authorize": {Authorize: func(_ context.Context, verb, name string) error {
			if verb == link.VerbAcquire && name != names[0] {
				return errors.New("not this name")
			}
			return nil
		}},
	} {
		for rank, role := range []string{"owner", "relay"} {
			t.Run(name+" at the "+role, func(t *testing.T) {
				simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
					l.Caller.Quotas, l.Caller.Authorize = caller.Quotas, caller.Authorize
					o := newRawOpener(t, l, simtest.SlotOrder(l.Node(1))[rank])
					s := o.send(slotOpen(0).Frame(), provisionalBatch(1, names[:2]...))
					require.True(t, s.TrySendDeferrable(provisionalBatch(2, names[2]), 0))
					simtest.Elapse(200 * time.Millisecond)
					s.Close()
					o.send(slotOpen(0).Frame(), provisionalBatch(3, names[3]))
					requireFastLocks(t, l, 1)
				})
			})
		}
	}
}

func TestOwnerAndRelayReportTheirQueueingDelay(t *testing.T) {
	const each = 2 * time.Millisecond
	for relays := range 2 {
		simtest.RunWithAddressBook(t, fmt.Sprint(relays, " relays"), func(t *testing.T, b *simtest.AddressBook) {
			l := simtest.NewLinks(b.Cluster(func(o *quorumlock.Options) { probe.InstallSchedulingDelay(o, func() time.Duration { return each }) }))
			defer l.Cut()
			s := newRawOpener(t, l, simtest.SlotOrder(l.Node(1))[relays]).send(slotOpen(0).Frame(), provisionalBatch(1))
			for {
				frame, err := s.Receive()
				require.NoError(t, err)
				if frame[0] != protocol.FrameNotices {
					continue
				}
				notices, err := wire.DecodeNotices(frame[1:])
				require.NoError(t, err)
				for _, n := range notices {
					if delay, _ := protocol.QueueingDelay(&n); n.Kind == uint8(lockfsm.BatchApplied) {
						require.Equal(t, time.Duration(1+relays)*each, delay)
						return
					}
				}
			}
		})
	}
}
