package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A tap stands before a replica, and looks at what others send to it.
type tap struct {
	network  *lab.Network
	listener net.Listener
	to       string
	serving  sync.WaitGroup

	mu       sync.Mutex
	open     []net.Conn
	portions []int // the bytes of the entries of each message that has any
}

func newTap(t *testing.T, network *lab.Network, at, to string) *tap {
	t.Helper()
	l, err := network.Listen(at)
	require.NoError(t, err)
	p := &tap{network: network, listener: l, to: to}
	p.serving.Go(p.serve)
	t.Cleanup(func() {
		_ = l.Close()
		p.mu.Lock()
		for _, c := range p.open {
			_ = c.Close()
		}
		p.mu.Unlock()
		p.serving.Wait()
	})
	return p
}

func (p *tap) serve() {
	for {
		from, err := p.listener.Accept()
		if err != nil {
			return
		}
		to, err := p.network.Dial(context.Background(), p.to)
		if err != nil {
			_ = from.Close()
			continue
		}
		p.mu.Lock()
		p.open = append(p.open, from, to)
		p.mu.Unlock()
		end := func() { _, _ = from.Close(), to.Close() }
		p.serving.Go(func() { defer end(); _, _ = io.Copy(from, to) })
		p.serving.Go(func() { defer end(); p.pass(to, from) })
	}
}

// pass copies frame by frame: see internal/engine/peer for their header.
func (p *tap) pass(to io.Writer, from io.Reader) {
	for {
		var frame bytes.Buffer
		if _, err := io.CopyN(&frame, from, 12); err != nil {
			return
		}
		header := slices.Clone(frame.Bytes())
		if _, err := io.CopyN(&frame, from, int64(binary.BigEndian.Uint32(header[4:]))); err != nil {
			return
		}
		if peer.Kind(header[3]) == kindCompactBatch {
			p.look(frame.Bytes()[12:])
		}
		if _, err := to.Write(frame.Bytes()); err != nil {
			return
		}
	}
}

func (p *tap) look(payload []byte) {
	messages, err := unmarshalCompact(payload, 0, 0)
	if err != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range messages {
		if size := raftpb.GetEntrySliceSize(m.Entries); size > 0 {
			p.portions = append(p.portions, int(size))
		}
	}
}

// A replica that comes back far behind is sent what it lacks in small portions, one at a
// time, while the others go on, and catches up.
func TestReplicaReturnsByPortions(t *testing.T) { synctest.Test(t, testReplicaReturnsByPortions) }

func testReplicaReturnsByPortions(t *testing.T) {
	const count, size = 10_000, 400
	c := newSimulatedReplicas(t, 3)
	behind := uint64(3)
	c.change(behind, func(o *Config) { o.Listen = testenv.FreeAddresses(t, 1)[0] })
	way := newTap(t, c.network, c.options[behind].Address, c.options[behind].Listen)
	c.openAll()
	if leader := c.leader(); leader == behind {
		ctx, cancel := context.WithTimeout(t.Context(), enough)
		defer cancel()
		require.NoError(t, c.running[leader].Transfer(ctx, 1))
	}
	c.close(behind)
	leader := c.leader()
	var filling sync.WaitGroup
	for k := range 100 {
		filling.Go(func() {
			for i := k; i < count; i += 100 {
				if err := testenv.ProposeAgain(t.Context(), c.running[leader], fmt.Sprintf("%0*d", size, i)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	filling.Wait()
	way.mu.Lock()
	way.portions = nil
	way.mu.Unlock()

	c.open(behind)
	for n := count; ; n++ { // the load goes on
		c.propose(leader, fmt.Sprintf("%0*d", size, n))
		time.Sleep(time.Millisecond) // simulated time stands still under continuous load
		if len(c.running[behind].snapshotOfList()) > count {
			break
		}
	}
	want := c.running[leader].snapshotOfList()
	c.running[behind].awaitLen(t, len(want))
	require.Equal(t, want, c.running[behind].snapshotOfList()[:len(want)])

	way.mu.Lock()
	defer way.mu.Unlock()
	sent := 0
	for _, n := range way.portions {
		sent += n
	}
	t.Logf("%d messages with %d bytes of entries, the largest with %d", len(way.portions), sent, slices.Max(way.portions))
	require.LessOrEqual(t, slices.Max(way.portions), raftlog.MaxReadBytes)
	require.Greater(t, len(way.portions), count*size/raftlog.MaxReadBytes)
	require.Less(t, sent, 2*len(want)*(size+100), "portions were sent again and again")
}
