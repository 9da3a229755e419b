package replica

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// enough is how long a test waits for what has to happen.
const enough = testenv.Patience

const electionTimeout = 500 * time.Millisecond

// padding at the end of a command takes space in the log, and none in a listMachine.
const padding = "~"

// listMachine is a raft.StateMachine that remembers the commands it was given.
type listMachine struct {
	mu       sync.Mutex
	list     []string
	index    uint64
	restored int                 // snapshots taken over
	saved    int                 // snapshots written
	marks    int                 // snapshots begun and neither written nor given back
	changed  chan struct{}       // closed at each change
	paired   map[uint64][16]byte // the storages of replica ids, by the entries "pair ID STORAGE"
	made     map[uint64][16]byte
	apply1   func(cmd []byte)
	failSave error
}

func newListMachine() *listMachine { return &listMachine{changed: make(chan struct{})} }

func (m *listMachine) Apply(entries []raft.Entry) raft.Demand {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range entries {
		if e.Index <= m.index {
			panic(fmt.Sprintf("entry %d after %d", e.Index, m.index))
		}
		if m.apply1 != nil {
			m.apply1(e.Cmd)
		}
		m.index = e.Index
		cmd, _, _ := bytes.Cut(e.Cmd, []byte(padding))
		m.list = append(m.list, string(cmd))
		m.pairIn(string(cmd))
	}
	m.tell()
	return raft.Demand{}
}

func (m *listMachine) TakeIDBindings() map[uint64][16]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	made := m.made
	m.made = nil
	return made
}

// pairIn carries out a command "pair ID STORAGE", if it is the first of its id.
func (m *listMachine) pairIn(cmd string) {
	var (
		replica uint64
		raw     []byte
	)
	if !strings.HasPrefix(cmd, "pair ") {
		return
	}
	if n, _ := fmt.Sscanf(cmd, "pair %d %x", &replica, &raw); n < 2 {
		return
	}
	if m.paired == nil {
		m.paired = make(map[uint64][16]byte)
	}
	if _, known := m.paired[replica]; known {
		return
	}
	if m.made == nil {
		m.made = make(map[uint64][16]byte)
	}
	m.paired[replica], m.made[replica] = [16]byte(raw), [16]byte(raw)
}

// tell wants m.mu held.
func (m *listMachine) tell() {
	close(m.changed)
	m.changed = make(chan struct{})
}

func (m *listMachine) Snapshot() func(io.Writer, <-chan struct{}) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	list, index := slices.Clone(m.list), m.index
	m.marks++
	return func(w io.Writer, stop <-chan struct{}) error {
		m.mu.Lock()
		m.marks--
		m.mu.Unlock()
		if w == nil {
			return nil
		}
		b := binary.AppendUvarint(nil, index)
		b = binary.AppendUvarint(b, uint64(len(list)))
		for _, s := range list {
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		}
		_, err := w.Write(b)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.saved++
		m.tell()
		if m.failSave != nil {
			return m.failSave
		}
		return err
	}
}

func (m *listMachine) Restore(upTo uint64, r io.Reader, _ <-chan struct{}) error {
	in := bufio.NewReader(r)
	index, err := binary.ReadUvarint(in)
	if err != nil {
		return err
	}
	if upTo < index { // the engine's own entries may have followed
		return fmt.Errorf("a snapshot of the entries up to %d is said to be of those up to %d", index, upTo)
	}
	n, err := binary.ReadUvarint(in)
	if err != nil {
		return err
	}
	var list []string
	for range n {
		size, err := binary.ReadUvarint(in)
		if err != nil {
			return err
		}
		b := make([]byte, size)
		if _, err := io.ReadFull(in, b); err != nil {
			return err
		}
		list = append(list, string(b))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.list, m.index, m.paired, m.made = list, index, nil, nil
	for _, cmd := range list {
		m.pairIn(cmd)
	}
	m.restored++
	m.tell()
	return nil
}

func (m *listMachine) snapshotOfList() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.list)
}

// saves is how many snapshots were written.
func (m *listMachine) saves() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.saved
}

// await waits until ok, which is called with m.mu held.
func (m *listMachine) await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	late := time.After(enough)
	for {
		m.mu.Lock()
		done, changed := ok(), m.changed
		m.mu.Unlock()
		if done {
			return
		}
		select {
		case <-changed:
		case <-late:
			t.Fatalf("%s: waited %v", what, enough)
		}
	}
}

func (m *listMachine) awaitLen(t testing.TB, n int) {
	t.Helper()
	m.await(t, fmt.Sprintf("%d entries", n), func() bool { return len(m.list) >= n })
}

// testReplica is a replica on its own, over a listMachine.
type testReplica struct {
	raft.Engine
	host raft.Host
	raft.Identity
	*listMachine
	leads   chan leadership
	refused chan error
	left    chan struct{} // has a token when another has said goodbye

	membershipEvents atomic.Int64
}

func (r *testReplica) close() error { return r.host.Close() }

// replicas is a cluster of them.
type replicas struct {
	t       testing.TB
	options map[uint64]Config
	running map[uint64]*testReplica
	machine func() *listMachine
	network *lab.Network // nil on loopback
}

// newReplicas prepares n replicas with ids from 1, none of them started. After
// the test all are closed. They run on loopback in real time, where the leader may change at any moment.
func newReplicas(t testing.TB, n int, change ...func(*Config)) *replicas {
	t.Helper()
	c := &replicas{t: t, options: make(map[uint64]Config), running: make(map[uint64]*testReplica), machine: newListMachine}
	members := make(map[uint64]string)
	for i, addr := range testenv.FreeAddresses(t, n) {
		members[uint64(i+1)] = addr
	}
	for id, addr := range members {
		c.options[id] = Config{
			ReplicaID:       id,
			Address:         addr,
			Members:         members,
			Dir:             testenv.MemoryDir(t),
			ElectionTimeout: electionTimeout,
			Logger:          testenv.Logger(t),
		}
		for _, f := range change {
			c.change(id, f)
		}
	}
	t.TempDir() // the first call registers the removal of all later ones, which must not precede the close
	t.Cleanup(func() {
		for id := range maps.Clone(c.running) {
			c.close(id)
		}
	})
	return c
}

// snapshotEvery has a snapshot made after so many entries.
func snapshotEvery(entries uint64) func(*Config) {
	return func(cfg *Config) { cfg.SnapshotEntries = entries }
}

// completed fills in what Options would.
func completed(cfg Config) Config {
	cfg.Listen, cfg.Cluster = cmp.Or(cfg.Listen, cfg.Address), cmp.Or(cfg.Cluster, "quorumlock")
	cfg.Groups, cfg.Level = cmp.Or(cfg.Groups, 1), cmp.Or(cfg.Level, wire.Version)
	cfg.Members, cfg.Contacts = maps.Clone(cfg.Members), maps.Clone(cfg.Contacts)
	cfg.Logger = logqueue.New(cfg.Logger)
	return cfg
}

func (c *replicas) tryOpen(id uint64) (*testReplica, error) {
	c.t.Helper()
	o := completed(c.options[id])
	r := &testReplica{listMachine: c.machine(), leads: make(chan leadership, 1000), refused: make(chan error, 10), left: make(chan struct{}, 1)}
	machines := []raft.StateMachine{r.listMachine}
	for len(machines) < o.Groups {
		machines = append(machines, c.machine())
	}
	var err error
	r.host, r.Identity, err = Open(o, machines, raft.Events{
		OnLeaderChange: func(group int, replica, term uint64) {
			if group != 0 {
				return
			}
			select {
			case r.leads <- leadership{replica, term}:
			default:
			}
		},
		OnFailure:  func(err error) { r.refused <- err },
		OnPeerLeft: func() { proc.Signal(r.left) },

		OnMembershipChange: func() { r.membershipEvents.Add(1) },
	})
	if err != nil {
		require.Nil(c.t, r.host)
		return nil, err
	}
	r.Engine = r.host.Group(0)
	c.running[id] = r
	return r, nil
}

func (c *replicas) open(ids ...uint64) {
	c.t.Helper()
	for _, id := range ids {
		_, err := c.tryOpen(id)
		require.NoError(c.t, err, "replica %d", id)
	}
}

func (c *replicas) openAll() {
	c.t.Helper()
	c.open(slices.Sorted(maps.Keys(c.options))...)
}

func (c *replicas) close(id uint64) {
	c.t.Helper()
	r := c.running[id]
	delete(c.running, id)
	require.NoError(c.t, r.close())
	r.mu.Lock()
	defer r.mu.Unlock()
	require.Zero(c.t, r.marks, "snapshots that were begun and not given back")
}

// leader waits until a majority of the running replicas agrees on one that
// runs.
func (c *replicas) leader() uint64 {
	c.t.Helper()
	late := time.After(enough)
	for {
		c.settle()
		votes := make(map[leadership]int)
		for _, r := range c.running {
			replica, term := r.Leader()
			votes[leadership{replica, term}]++
		}
		for l, n := range votes {
			if c.running[l.replica] != nil && n > len(c.options)/2 {
				return l.replica
			}
		}
		select {
		case <-time.After(5 * time.Millisecond):
		case <-late:
			c.t.Fatal("no leader")
		}
	}
}

// propose tries until cmd is in the log for sure.
func (c *replicas) propose(id uint64, cmd string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), enough)
	defer cancel()
	require.NoError(c.t, testenv.ProposeAgain(ctx, c.running[id], cmd))
}

// converge waits until all running replicas hold the same n or more entries.
func (c *replicas) converge(n int) []string {
	c.t.Helper()
	c.settle()
	longest := n
	for _, r := range c.running {
		longest = max(longest, len(r.snapshotOfList()))
	}
	var first []string
	for id, r := range c.running {
		r.awaitLen(c.t, longest)
		list := r.snapshotOfList()
		if first == nil {
			first = list
		}
		require.Equal(c.t, first[:longest], list[:longest], "replica %d", id)
	}
	return first
}

func TestReplicaFive(t *testing.T) { synctest.Test(t, testReplicaFive) }

func testReplicaFive(t *testing.T) {
	c := newSimulatedReplicas(t, 5)
	c.openAll()
	c.leader()
	for id := range c.running {
		require.EqualValues(t, 1, c.running[id].Epoch)
		c.propose(id, fmt.Sprint("from ", id))
	}
	list := c.converge(5)
	require.GreaterOrEqual(t, len(list), 5)

	// The leader goes; the others go on.
	old := c.leader()
	c.close(old)
	start := time.Now()
	now := c.leader()
	t.Logf("new leader after %v", time.Since(start))
	require.NotEqual(t, old, now)
	c.propose(now, "without it")
	n := len(c.converge(6))

	// It comes back with the same directory and catches up.
	c.open(old)
	require.EqualValues(t, 2, c.running[old].Epoch)
	c.running[old].awaitLen(t, n)
	c.propose(old, "back again")
	c.converge(n + 1)

	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	testenv.Eventually(t, "it leads", func() bool { // most may not have heard of it yet
		require.NoError(t, c.running[c.leader()].Transfer(ctx, old))
		return c.leader() == old
	})
	for _, r := range c.running {
		require.Equal(t, c.options[1].Members, r.Members())
	}
}

// A replica that lags by more than the log keeps gets a snapshot, and so does
// one that restarts.
func TestReplicaSnapshot(t *testing.T) { synctest.Test(t, testReplicaSnapshot) }

func testReplicaSnapshot(t *testing.T) {
	c := newSimulatedReplicas(t, 3, snapshotEvery(100))
	c.openAll()
	// Together long enough for a snapshot of several blocks and parts.
	for range 64 {
		c.propose(1, strings.Repeat("long", 1<<14))
	}
	c.converge(64)
	var lagging uint64
	for id := range c.running {
		if id != c.leader() {
			lagging = id
		}
	}
	c.close(lagging)
	n := len(c.converge(64 + c.proposeUntilCompacted(c.leader())))

	c.open(lagging)
	r := c.running[lagging]
	r.awaitLen(t, n)
	r.await(t, "a snapshot of the leader's", func() bool { return r.restored > 0 })
	c.propose(lagging, "caught up")
	n = len(c.converge(n + 1))

	for id := range c.options {
		c.close(id)
	}
	c.openAll()
	require.Equal(t, n, len(c.converge(n)))
	for id, r := range c.running {
		r.mu.Lock()
		require.Equal(t, 1, r.restored, "replica %d starts from its own snapshot", id)
		r.mu.Unlock()
	}
}

// Close with a thousand proposals under way: they fail or are in the log, and
// the machine is not called afterwards.
// It runs in real time, since the load would keep simulated time from passing.
func TestReplicaCloseUnderLoad(t *testing.T) {
	testenv.SkipRealTime(t)
	c := newReplicas(t, 3)
	c.openAll()
	leader := c.leader()
	for _, id := range []uint64{leader, leader%3 + 1} {
		r := c.running[id]
		var calls sync.WaitGroup
		started := make(chan struct{}, 1000)
		for i := range 1000 {
			calls.Go(func() {
				started <- struct{}{}
				for n := 0; ; n++ {
					err := r.Propose(context.Background(), []byte(fmt.Sprint(i, "/", n)))
					if errors.Is(err, raft.ErrClosed) {
						return
					}
					if err != nil && !errors.Is(err, raft.ErrDropped) && !errors.Is(err, raft.ErrOutcomeUnknown) {
						t.Errorf("unexpected error: %v", err)
					}
					if err != nil {
						time.Sleep(10 * time.Millisecond) // as a caller does, who would else keep an election from its processor
					}
				}
			})
		}
		for range 1000 {
			<-started
		}
		before := len(r.snapshotOfList())
		r.awaitLen(t, before+1000)
		for range 3 { // idempotent, also at the same time
			calls.Go(func() { require.NoError(t, r.close()) })
		}
		require.NoError(t, r.close())
		after := len(r.snapshotOfList())
		calls.Wait()
		require.Equal(t, after, len(r.snapshotOfList()), "applied after close")
		require.ErrorIs(t, r.Propose(t.Context(), []byte("x")), raft.ErrClosed)
		require.ErrorIs(t, r.Barrier(t.Context()), raft.ErrClosed)
		require.ErrorIs(t, r.Transfer(t.Context(), 1), raft.ErrClosed)
		require.NotEmpty(t, r.Members())
		delete(c.running, id)
	}
}

func TestReplicaBarrier(t *testing.T) { synctest.Test(t, testReplicaBarrier) }

func testReplicaBarrier(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.leader()
	for i := range 20 {
		at, from := uint64(i%3+1), uint64((i+1)%3+1)
		c.propose(at, fmt.Sprint(i))
		before := len(c.running[at].snapshotOfList())
		testenv.Eventually(t, "a barrier", func() bool { return c.running[from].Barrier(t.Context()) == nil })
		require.GreaterOrEqual(t, len(c.running[from].snapshotOfList()), before)
	}
}

func TestReplicaProposeRefuses(t *testing.T) { synctest.Test(t, testReplicaProposeRefuses) }

func testReplicaProposeRefuses(t *testing.T) {
	c := newSimulatedReplicas(t, 1)
	c.openAll()
	c.leader()
	r := c.running[1]
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := r.Propose(ctx, []byte("x"))
	require.ErrorIs(t, err, raft.ErrDropped)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, r.Propose(t.Context(), nil), raft.ErrDropped)
	require.ErrorIs(t, r.Propose(t.Context(), make([]byte, maxEntrySize+1)), raft.ErrDropped)
	require.Error(t, r.Barrier(ctx))
	long, cancel := context.WithTimeout(t.Context(), enough) // without a deadline a slow disk is not waited for
	defer cancel()
	require.NoError(t, r.Propose(long, make([]byte, maxEntrySize)))
}

// Without a majority nothing is decided, and each call ends with its ctx.
func TestReplicaMinority(t *testing.T) { synctest.Test(t, testReplicaMinority) }

func testReplicaMinority(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	failures := lab.NewPeerFaults(1)
	c.faults(failures)
	c.openAll()
	leader := c.leader()
	c.propose(leader, "before")
	n := len(c.converge(1))
	failures.Isolate(leader)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	err := c.running[leader].Propose(ctx, []byte("alone"))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Error(t, c.running[leader].Barrier(t.Context()))
	other := leader%3 + 1
	c.propose(other, "majority")
	c.running[other].awaitLen(t, n+1)
	require.Len(t, c.running[leader].snapshotOfList(), n)
	failures.Heal()
	c.converge(n + 1)
}

// Messages lost, doubled and late: whatever was acknowledged is in all logs.
func TestReplicaChaos(t *testing.T) { synctest.Test(t, testReplicaChaos) }

func testReplicaChaos(t *testing.T) {
	c := newSimulatedReplicas(t, 5)
	f := lab.NewPeerFaults(testenv.Seed(t))
	c.faults(f)
	c.openAll()
	c.leader()
	f.Chaos(0.05, 0.2, 10*time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	var calls sync.WaitGroup
	for id, r := range c.running {
		calls.Go(func() {
			for i := range 20 {
				if err := testenv.ProposeAgain(ctx, r, fmt.Sprint(id, "/", i)); err != nil {
					t.Errorf("replica %d: %v", id, err)
				}
			}
		})
	}
	calls.Wait()
	f.Heal()
	c.propose(1, "end")
	list := c.converge(101)
	for id := range c.running {
		for i := range 20 {
			require.Contains(t, list, fmt.Sprint(id, "/", i))
		}
	}
}

func (c *replicas) faults(f *lab.PeerFaults) {
	for id, o := range c.options {
		o.Faults = f
		c.options[id] = o
	}
}

func (c *replicas) change(id uint64, change func(o *Config)) {
	o := c.options[id]
	o.Members = maps.Clone(o.Members)
	change(&o)
	c.options[id] = o
}

// A wiped directory under a used id is refused by each peer that lives when it
// starts, and by those that come up later.
func TestReplicaWiped(t *testing.T) { synctest.Test(t, testReplicaWiped) }

func testReplicaWiped(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.leader()
	c.propose(3, "seen by all")
	c.converge(1)
	c.close(3)
	c.change(3, func(o *Config) { o.Dir = t.TempDir() })
	_, err := c.tryOpen(3)
	require.ErrorIs(t, err, errs.ErrWiped)
	require.Regexp(t, "replica [12] refuses", err.Error())
	require.ErrorContains(t, err, "new id")

	c.close(1)
	c.close(2)
	c.open(3) // nobody there who knows better
	c.open(1)
	select {
	case err := <-c.running[3].refused:
		require.ErrorIs(t, err, errs.ErrWiped)
		require.ErrorContains(t, err, "replica 1 refuses")
	case <-time.After(enough):
		t.Fatal("the wiped replica was not told")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	require.Error(t, testenv.ProposeAgain(ctx, c.running[1], "with the help of one that forgot"))
	c.open(2)
	c.propose(1, "without it")
	require.Empty(t, c.running[3].snapshotOfList())
	require.Empty(t, c.running[1].refused)
	require.Empty(t, c.running[2].refused)
}

func TestReplicaInitialMembersDiffer(t *testing.T) { synctest.Test(t, testReplicaInitialMembersDiffer) }

func testReplicaInitialMembersDiffer(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.open(1, 2)
	c.leader()
	c.change(3, func(o *Config) { o.Members[4] = testenv.FreeAddresses(t, 1)[0] })
	_, err := c.tryOpen(3)
	require.ErrorIs(t, err, errs.ErrMembers)
	require.ErrorContains(t, err, "[1 2 3 4]")
	c.propose(1, "undisturbed")

	c.toldLater(errs.ErrMembers)
}

// toldLater has replica 3 open alone, when nobody can refuse it yet: it is told why once
// the others are there, and they are not disturbed by it.
func (c *replicas) toldLater(why error) {
	c.t.Helper()
	c.close(1)
	c.close(2)
	c.open(3)
	c.open(1, 2)
	select {
	case err := <-c.running[3].refused:
		require.ErrorIs(c.t, err, why)
	case <-time.After(enough):
		c.t.Fatal("it was not told")
	}
	c.propose(2, "undisturbed")
	require.Empty(c.t, c.running[1].refused)
	require.Empty(c.t, c.running[2].refused)
}

// Replicas may move: to the engine they are known by their ids.
func TestReplicaMoves(t *testing.T) { synctest.Test(t, testReplicaMoves) }

func testReplicaMoves(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	c.openAll()
	c.leader()
	c.propose(3, "before")
	c.close(3)
	addr := testenv.FreeAddresses(t, 1)[0]
	c.change(3, func(o *Config) { o.Address, o.Members = addr, nil })
	c.open(3)
	c.propose(3, "it reaches the others")
	// Those who kept the old address in Members need it told; those who were
	// not given any learn it.
	c.close(1)
	c.change(1, func(o *Config) { o.Members = nil })
	c.open(1)
	c.propose(1, "and they reach it")
	c.converge(3)
	late := time.After(enough)
	for c.running[1].Members()[3] != addr {
		select {
		case <-late:
			t.Fatalf("members: %v", c.running[1].Members())
		case <-time.After(time.Millisecond):
		}
	}
}

func TestReplicaIPv6(t *testing.T) {
	testenv.SkipRealTime(t)
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("no IPv6 loopback here")
	} else {
		_ = l.Close()
	}
	c := newReplicas(t, 3)
	members := make(map[uint64]string)
	for i, addr := range testenv.FreeAddressesOn(t, "::1", 3) {
		members[uint64(i+1)] = addr
	}
	for id, addr := range members {
		c.change(id, func(o *Config) { o.Address, o.Members = addr, members })
	}
	c.openAll()
	c.propose(2, "six")
	c.converge(1)
}

func TestReplicaClusters(t *testing.T) { synctest.Test(t, testReplicaClusters) }

func testReplicaClusters(t *testing.T) {
	c := newSimulatedReplicas(t, 2)
	c.change(2, func(o *Config) { o.Cluster = "another" })
	c.open(1, 2)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	require.Error(t, testenv.ProposeAgain(ctx, c.running[1], "x"), "two clusters made one majority")
	require.Empty(t, c.running[1].refused)
}

func TestReplicaPortInUse(t *testing.T) {
	c := newReplicas(t, 1)
	l, err := net.Listen("tcp", c.options[1].Address)
	require.NoError(t, err)
	_, err = c.tryOpen(1)
	require.ErrorContains(t, err, c.options[1].Address)
	require.NoFileExists(t, c.options[1].Dir+"/"+manifestName)
	require.NoError(t, l.Close())
	c.open(1)
	_, err = c.tryOpen(1)
	require.ErrorIs(t, err, errs.ErrDirectory)
	c.close(1)
	c.open(1)
	c.propose(1, "fine")
}

// Strangers at the port do no harm.
func TestReplicaGarbage(t *testing.T) {
	c := newReplicas(t, 3)
	c.openAll()
	c.leader()
	for _, o := range c.options {
		for _, b := range [][]byte{[]byte("GET / HTTP/1.0\r\n\r\n"), make([]byte, 1<<16), {'q', 'L', 1, 1, 255, 255, 255, 255, 0, 0, 0, 0}} {
			conn, err := net.Dial("tcp", o.Address)
			require.NoError(t, err)
			_, _ = conn.Write(b)
			_ = conn.Close()
		}
	}
	c.propose(2, "fine")
	c.converge(1)
}
