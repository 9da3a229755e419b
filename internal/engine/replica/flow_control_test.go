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

// replicates is a message of leader 1 in term 5 to a follower, with entries behind an index up to last.
func replicates(shard, to, before, last, commit uint64) raftpb.Message {
	m := raftpb.Message{Type: raftpb.Replicate, ShardID: shard, From: 1, To: to, Term: 5, LogIndex: before, Commit: commit}
	for i := before + 1; i <= last; i++ {
		m.Entries = append(m.Entries, raftpb.Entry{Index: i, Term: 5})
	}
	return m
}

func confirms(shard, from, last uint64) raftpb.Message {
	return raftpb.Message{Type: raftpb.ReplicateResp, ShardID: shard, From: from, To: 1, Term: 5, LogIndex: last}
}

func beats(shard, from, hint uint64) raftpb.Message {
	return raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: shard, From: from, To: 1, Term: 5, Hint: hint}
}

func TestFlowControl(t *testing.T) {
	withFilters(t, "leaves alone what is no portion", func(t *testing.T, e *engineSide) {
		require.Equal(t, 3, e.sends(replicates(1, 2, 10, 12, 11), replicates(1, 2, 12, 12, 12), beats(1, 2, 0)))
		results := []raftpb.Message{confirms(1, 2, 12), beats(1, 2, 0)}
		require.Equal(t, results, e.hears(slices.Clone(results)...))
	})
	withFilters(t, "one portion at a time", func(t *testing.T, e *engineSide) {
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
		require.Empty(t, e.hears(confirms(1, 2, 20)), "the engine would send more at each entry")
		synctest.Wait()
		require.Len(t, e.heard, 1)
		m := e.heard[0].messages
		require.Len(t, m, 3)
		require.Equal(t, confirms(1, 2, 20), m[0])
		require.Equal(t, raftpb.Unreachable, m[1].Type)
		require.Equal(t, beats(1, 2, 0), m[2])
		require.Equal(t, [][3]uint64{{1, 2, 21}}, e.skipped)
		require.Equal(t, []raftpb.Message{confirms(1, 2, 20)}, e.hears(confirms(1, 2, 20)), "nothing is under way")
	})
	withFilters(t, "pauses between the portions of all", func(t *testing.T, e *engineSide) {
		for replica := uint64(2); replica <= 4; replica++ {
			for shard := uint64(1); shard <= 2; shard++ {
				e.sends(replicates(shard, replica, 10, 20, 99))
				require.Empty(t, e.hears(confirms(shard, replica, 20)))
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		require.Len(t, e.heard, 6)
		for i, h := range e.heard {
			require.Equal(t, time.Duration(i)*catchUpInterval, h.after)
		}
	})
	withFilters(t, "an answer of one with which all talk has ended is not handed on", func(t *testing.T, e *engineSide) {
		for replica := uint64(2); replica <= 4; replica++ {
			e.sends(replicates(1, replica, 10, 20, 99))
			require.Empty(t, e.hears(confirms(1, replica, 20)))
		}
		e.Disconnected(3)
		time.Sleep(time.Second)
		synctest.Wait()
		require.Len(t, e.heard, 2)
		require.EqualValues(t, 4, e.heard[1].messages[0].From)
	})
	withFilters(t, "a slow follower is not sent the same again", func(t *testing.T, e *engineSide) {
		m := replicates(1, 2, 10, 20, 99)
		require.Equal(t, 1, e.sends(m))
		require.Equal(t, 0, e.sends(m))
		require.Equal(t, 1, e.sends(replicates(1, 3, 10, 20, 99)), "another's")
		require.Equal(t, 1, e.sends(replicates(2, 2, 10, 20, 99)), "another group's")
		alive := confirms(1, 2, 0)
		require.Equal(t, []raftpb.Message{alive, alive}, e.hears(beats(1, 2, 0), confirms(1, 2, 10)))
		reads := beats(1, 2, 7)
		require.Equal(t, []raftpb.Message{reads}, e.hears(reads), "who reads waits for it")
		time.Sleep(e.cfg.ResendTimeout)
		require.Equal(t, []raftpb.Message{beats(1, 2, 0)}, e.hears(beats(1, 2, 0)), "it may be lost")
		require.Equal(t, 1, e.sends(m))
	})
	withFilters(t, "a follower that has a part of it is sent the rest", func(t *testing.T, e *engineSide) {
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
		require.Equal(t, []raftpb.Message{confirms(1, 2, 15)}, e.hears(confirms(1, 2, 15)))
		require.Equal(t, 1, e.sends(replicates(1, 2, 15, 25, 99)))
		e.sends(replicates(1, 3, 10, 20, 99))
		require.Empty(t, e.hears(confirms(1, 3, 20)), "whose turn is now")
		require.Empty(t, e.hears(confirms(1, 2, 25)), "whose turn is later")
		require.Equal(t, []raftpb.Message{confirms(1, 2, 0)}, e.hears(confirms(1, 2, 20)), "late, and less than is confirmed")
		time.Sleep(catchUpInterval)
		synctest.Wait()
		require.Len(t, e.heard, 2)
	})
	withFilters(t, "a refusal of what was sent before does not", func(t *testing.T, e *engineSide) {
		require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
		late := confirms(1, 2, 98)
		late.Reject = true
		require.Equal(t, []raftpb.Message{late}, e.hears(late))
		require.Empty(t, e.hears(confirms(1, 2, 20)), "the portion is still known")
		synctest.Wait()
		require.Len(t, e.heard, 1)
	})
	withFilters(t, "a refusal and another term end it", func(t *testing.T, e *engineSide) {
		for _, end := range []func(m *raftpb.Message){
			func(m *raftpb.Message) { m.Reject, m.LogIndex = true, 10 },
			func(m *raftpb.Message) { m.Term = 6 },
		} {
			m := confirms(1, 2, 20)
			end(&m)
			require.Equal(t, 1, e.sends(replicates(1, 2, 10, 20, 99)))
			require.Equal(t, []raftpb.Message{m}, e.hears(m))
			require.Equal(t, []raftpb.Message{beats(1, 2, 0)}, e.hears(beats(1, 2, 0)))
		}
		require.Empty(t, e.heard)
		require.False(t, e.flow.active.Load())
	})
}

func TestSnapshotPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p rateLimiter
		began := time.Now()
		for range 5 {
			require.NoError(t, p.wait(t.Context(), snapshotRate/4))
		}
		require.Equal(t, time.Second, time.Since(began), "a second for what is sent in a second")
		time.Sleep(time.Minute)
		began = time.Now()
		require.NoError(t, p.wait(t.Context(), 1))
		require.Zero(t, time.Since(began), "a pause counts")
		require.NoError(t, p.wait(t.Context(), snapshotRate))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, p.wait(ctx, 1), context.Canceled)
	})
}
