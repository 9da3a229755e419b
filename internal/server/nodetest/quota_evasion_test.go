package server_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A rawSlotClient writes its own batches to slot 0, and does not wait for their effects.
type rawSlotClient struct {
	b      *simtest.AddressBook
	secret []byte
	id     sessions.ID
	stream link.Stream
	batch  uint64
}

// link makes a new link. Only the first waits for its welcome.
func (c *rawSlotClient) link() {
	t := c.b.T
	var err error
	c.stream, err = c.b.Way.Dial(t.Context())
	require.NoError(t, err)
	require.NoError(t, c.stream.Send(protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{})))
	require.NoError(t, c.stream.Send(protocol.JSONFrame(protocol.FrameHello, simtest.Hello(c.secret))))
	if c.id.IsZero() {
		frame, err := c.stream.Receive()
		require.NoError(t, err)
		var w protocol.Welcome
		require.NoError(t, protocol.ReadJSON(frame, &w))
		c.id = w.Client
		c.send(wire.Command{Op: wire.Open, Session: 1, TTL: 60_000, Owner: "raw"})
		simtest.Elapse(time.Millisecond)
	}
}

func (c *rawSlotClient) send(commands ...wire.Command) {
	c.batch++
	e := wire.Entry{Replica: c.id.Replica, Epoch: c.id.Epoch, Batch: c.batch, Commands: commands}
	require.NoError(c.b.T, c.stream.Send(protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &e))))
}

// inSlotZero returns names of slot 0 with a prefix.
func inSlotZero(prefix string, count int) (names []string) {
	for i := 0; len(names) < count; i++ {
		if name := fmt.Sprint(prefix, i); shard.SlotOf(name) == 0 {
			names = append(names, name)
		}
	}
	return names
}

// However a client numbers and times its requests, it gets no more fast locks than its quota allows.
func TestQuotaOfFastNamesIsNotEvaded(t *testing.T) {
	const most = 3
	few := inSlotZero("fast/few/", 4*most)
	acquireIn := func(session, number uint64, name string) wire.Command {
		return wire.Command{Op: wire.Acquire, Session: session, RequestSeq: number, Name: name, Mode: uint8(queue.Exclusive)}
	}
	acquire := func(number uint64, name string) wire.Command { return acquireIn(1, number, name) }
	open := func(session uint64) wire.Command {
		return wire.Command{Op: wire.Open, Session: session, TTL: 60_000, Owner: "raw"}
	}
	for name, try := range map[string]func(c *rawSlotClient, number uint64, name string){
		// A request in a session that is not open yet is refused, and the rules accept its number again.
		"number of a refused request, in its batch": func(c *rawSlotClient, number uint64, name string) {
			c.send(acquireIn(number+1, number, name), open(number+1), acquireIn(number+1, number, name))
		},
		"number of a refused request, in the next batch": func(c *rawSlotClient, number uint64, name string) {
			c.b.Way.SetFaults(lab.Faults{Hold: [2]bool{true, false}})
			c.send(acquireIn(number+1, number, name))
			c.send(open(number+1), acquireIn(number+1, number, name))
			c.b.Way.SetFaults(lab.Faults{})
		},
		"request behind a batch that is not applied": func(c *rawSlotClient, number uint64, name string) {
			c.b.Way.SetFaults(lab.Faults{Hold: [2]bool{true, false}})
			c.batch += 100
			c.send()
			c.batch -= 101
			c.send(acquire(number, name))
			c.b.Way.SetFaults(lab.Faults{})
		},
		"request before the excerpt": func(c *rawSlotClient, number uint64, name string) {
			c.stream.Close()
			simtest.Elapse(time.Millisecond)
			c.b.Way.SetFaults(lab.Faults{Hold: [2]bool{true, false}})
			c.link()
			c.send(acquire(number, name))
			c.b.Way.SetFaults(lab.Faults{})
		},
	} {
		simtest.RunWithAddressBook(t, name, func(t *testing.T, b *simtest.AddressBook) {
			n := b.Cluster(nil)[1]
			b.Links.Caller = link.Caller{Quotas: []quorumlock.Quota{{Prefix: "fast/few/", Holds: most}}}
			b.Lead(n)
			b.Way.SetReachable(1)
			c := &rawSlotClient{b: b, secret: simtest.RandomSecret()}
			c.link()
			for i, name := range few {
				try(c, uint64(i+1), name)
				simtest.Elapse(time.Millisecond)
			}
			for i, name := range few { // as an honest client, which must get what is left
				c.send(acquire(uint64(1000+i), name))
				simtest.Elapse(time.Millisecond)
			}
			held := 0
			for _, err := range n.List(simtest.Soon(t), "fast/few/") {
				require.NoError(t, err)
				held++
			}
			require.Equal(t, most, held)
		})
	}
}

// A batch that comes again before it was applied keeps its requests, which count once.
func TestRepeatedBatchPassesItsQuota(t *testing.T) {
	simtest.RunWithAddressBook(t, "behind a gap", func(t *testing.T, b *simtest.AddressBook) {
		n, name := b.Cluster(nil)[1], inSlotZero("fast/few/", 1)[0]
		b.Links.Caller = link.Caller{Quotas: []quorumlock.Quota{{Prefix: "fast/few/", Holds: 1}}}
		b.Lead(n)
		c := &rawSlotClient{b: b, secret: simtest.RandomSecret()}
		c.link()
		acquire := wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: 1, Name: name, Mode: uint8(queue.Exclusive)}
		c.batch++
		c.send(acquire)
		simtest.Elapse(time.Millisecond)
		c.batch -= 2
		c.send()
		c.send(acquire)
		simtest.Elapse(time.Millisecond)
		_, err := n.TryAcquire(simtest.Soon(t), name)
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	})
}
