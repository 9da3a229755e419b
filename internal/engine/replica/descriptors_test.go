//go:build unix

package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The tests of this file take the file descriptors of a process away.

func init() {
	childRoles["few-descriptors"] = childFewDescriptors
	childRoles["few-to-open"] = childFewToOpen
	childRoles["few-for-snapshot"] = childFewForSnapshot
	childRoles["few-to-receive"] = childFewToReceive
}

// waiter is a slog.Handler that waits for one message.
type waiter struct {
	slog.Handler
	message string
	seen    chan struct{}
	once    sync.Once
}

func (w *waiter) Enabled(context.Context, slog.Level) bool { return true }

func (w *waiter) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, w.message) {
		w.once.Do(func() { close(w.seen) })
	}
	return nil
}

func childFewDescriptors(args []string) error {
	refused := &waiter{Handler: slog.DiscardHandler, message: "cannot accept", seen: make(chan struct{})}
	e, err := childReplica(args[0], args[1], newListMachine(), func(o *Config) { o.Logger = slog.New(refused) })
	if err != nil {
		return err
	}
	if err := childPropose(e, "before"); err != nil {
		return err
	}
	give, err := testenv.TakeDescriptors(0)
	if err != nil {
		return err
	}
	fmt.Println("> exhausted")
	<-refused.seen
	give()
	if err := childPropose(e, "after"); err != nil {
		return err
	}
	fmt.Println("> survived")
	select {} // the parent may still be connecting
}

// A process that runs out of descriptors keeps its replica and its port.
func TestReplicaOutOfDescriptors(t *testing.T) {
	addr := testenv.FreeAddresses(t, 1)[0]
	next, _ := childProcess(t, "few-descriptors", testenv.MemoryDir(t), addr)
	require.Equal(t, "exhausted", next())
	for range 3 {
		conn, err := net.Dial("tcp", addr)
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
	}
	require.Equal(t, "survived", next())
}

// childFewToOpen opens a replica with more descriptors each time.
func childFewToOpen(args []string) error {
	for n, opened := 0, 0; opened < 3; n++ {
		give, err := testenv.TakeDescriptors(n)
		if err != nil {
			return err
		}
		e, err := childReplica(args[0], args[1], newListMachine(), nil)
		give()
		if err != nil {
			if !errors.Is(err, errs.ErrDirectory) || !strings.Contains(err.Error(), syscall.EMFILE.Error()) {
				return err
			}
			fmt.Println("> refused", n)
			continue
		}
		opened++
		if err := errors.Join(childPropose(e, "x"), e.Close()); err != nil {
			return err
		}
		fmt.Println("> opened", n)
	}
	return nil
}

// With too few descriptors Open says so, whichever it is that it lacks, and leaves a
// directory that can be opened when there are enough.
func TestReplicaOpensWithFewDescriptors(t *testing.T) {
	testenv.SkipRealTime(t)
	next, _ := childProcess(t, "few-to-open", testenv.MemoryDir(t), testenv.FreeAddresses(t, 1)[0])
	var refused, opened int
	for line := next(); line != "ended"; line = next() {
		switch {
		case strings.HasPrefix(line, "refused ") && opened == 0:
			refused++
		case strings.HasPrefix(line, "opened "):
			opened++
		default:
			t.Fatal(line)
		}
	}
	require.Greater(t, refused, 3)
	require.Equal(t, 3, opened)
}

func childFewForSnapshot(args []string) error {
	waits := &waiter{Handler: slog.DiscardHandler, message: "waits for a file descriptor", seen: make(chan struct{})}
	m := newListMachine()
	e, err := childReplica(args[0], args[1], m, func(o *Config) { o.Logger, o.SnapshotEntries = slog.New(waits), 20 })
	if err != nil {
		return err
	}
	if err := childPropose(e, "before"); err != nil {
		return err
	}
	give, err := testenv.TakeDescriptors(0)
	if err != nil {
		return err
	}
	for range 100 {
		if err := childPropose(e, "meanwhile"); err != nil {
			return err
		}
	}
	<-waits.seen
	fmt.Println("> waits, snapshots:", m.saves())
	give()
	for m.saves() == 0 {
		if err := childPropose(e, "after"); err != nil {
			return err
		}
	}
	if err := e.Close(); err != nil {
		return err
	}
	fmt.Println("> written")
	return nil
}

// A snapshot that is due while there is no descriptor is written later. The engine alone
// would stop the process.
func TestReplicaSnapshotWaitsForADescriptor(t *testing.T) {
	testenv.SkipRealTime(t)
	next, _ := childProcess(t, "few-for-snapshot", testenv.MemoryDir(t), testenv.FreeAddresses(t, 1)[0])
	require.Equal(t, "waits, snapshots: 0", next())
	require.Equal(t, "written", next())
}

// lacks is a slog.Handler that tells of each time that a descriptor was missed, whatever it was needed for.
type lacks struct {
	slog.Handler
	what chan string
}

func (l *lacks) Enabled(context.Context, slog.Level) bool { return true }

func (l *lacks) Handle(ctx context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if err, ok := a.Value.Any().(error); ok && outOfDescriptors(err) {
			select {
			case l.what <- r.Message:
			default: // the replica tries again, and logs again
			}
		}
		return true
	})
	return l.Handler.Handle(ctx, r)
}

// A recordingDialer remembers the connections that a replica has dialed.
type recordingDialer struct {
	mu    sync.Mutex
	conns []net.Conn
}

func (d *recordingDialer) dial(ctx context.Context, address string) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil {
		d.conns = append(d.conns, conn)
	}
	return conn, err
}

// hangUpAndExhaust closes the connections and takes all descriptors, before the replica can dial again.
func (d *recordingDialer) hangUpAndExhaust() ([]*os.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, conn := range d.conns {
		_ = conn.Close() // the replica may have closed it
	}
	d.conns = nil
	return testenv.TakeAllDescriptors()
}

// childFewToReceive is replica 3. At each new command "exhaust N" it takes all descriptors, and gives
// one back whenever one is missed, until it has taken over a snapshot.
//
// It also hangs up on its peers. So it lacks a connection on which to answer, as it does by chance after a change of leader.
func childFewToReceive(args []string) error {
	members := make(map[uint64]string)
	for i, addr := range args[1:] {
		members[uint64(i+1)] = addr
	}
	log := slog.NewTextHandler(os.Stderr, nil) // the parent shows it if this process falls silent
	lacks := &lacks{Handler: log, what: make(chan string, 1)}
	var dialer recordingDialer
	m, orders := newListMachine(), make(chan string, 1000)
	m.apply1 = func(cmd []byte) { orders <- string(cmd) }
	e, err := childReplica(args[0], members[3], m, func(o *Config) {
		o.ReplicaID, o.Members, o.Logger, o.ElectionTimeout = 3, members, slog.New(lacks), 500*time.Millisecond
		o.Dial = dialer.dial
	})
	if err != nil {
		return err
	}
	last := ""
	for order := <-orders; order != "end"; order = <-orders {
		if !strings.HasPrefix(order, "exhaust") || order == last { // what takes long is proposed again
			continue
		}
		last = order
		m.mu.Lock()
		before := m.restored
		m.mu.Unlock()
		files, err := dialer.hangUpAndExhaust()
		if err != nil {
			return err
		}
		fmt.Println("> exhausted")
		for {
			m.mu.Lock()
			now, changed := m.restored, m.changed
			m.mu.Unlock()
			if now > before {
				break
			}
			select {
			case what := <-lacks.what:
				fmt.Println("> missed:", what)
				testenv.GiveBack(&files, 1)
			case <-changed:
			}
		}
		testenv.GiveBack(&files, len(files))
		fmt.Println("> received")
	}
	fmt.Println("> has before the end:", slices.Index(m.snapshotOfList(), "end"))
	return e.Close()
}

// A replica that is sent a snapshot while it has no descriptors, whichever it is that
// it lacks, takes it over once it has them, and goes on from there. Connections and the
// engine compete for each descriptor, so it takes some rounds until the engine has lacked two.
func TestReplicaReceivesSnapshotWithFewDescriptors(t *testing.T) {
	testenv.SkipRealTime(t)
	c, network := newReplicas(t, 3, snapshotEvery(50)), lab.NewPeerFaults(1)
	for id := range c.options {
		c.change(id, func(o *Config) { o.Faults = network })
	}
	c.open(1, 2)
	next, _ := childProcess(t, "few-to-receive", testenv.MemoryDir(t), c.options[1].Address, c.options[2].Address, c.options[3].Address)
	const (
		byEngine = "missed: the Raft engine waits for a file descriptor"
		byDial   = "missed: cannot connect"
	)
	missed := make(map[string]int)
	for round := 0; round < 3 || missed[byEngine] < 2 && round < 30; round++ {
		c.propose(1, fmt.Sprint("exhaust ", round))
		require.Equal(t, "exhausted", next())
		network.Isolate(3)
		c.proposeUntilCompacted(1)
		network.Reconnect()
		line := next()
		for ; strings.HasPrefix(line, "missed: "); line = next() {
			missed[line]++
		}
		require.Equal(t, "received", line)
	}
	require.Greater(t, missed[byEngine], 1)
	require.Positive(t, missed[byDial])
	c.propose(1, "end")
	require.Equal(t, fmt.Sprint("has before the end: ", slices.Index(c.running[1].snapshotOfList(), "end")), next())
	require.Equal(t, "ended", next())
	t.Log(missed)
}
