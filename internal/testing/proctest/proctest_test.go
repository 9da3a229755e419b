//go:build linux

package proctest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/subprocess"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The tests of this file run five replicas as five processes: the test binary
// starts itself, and roleVar carries what the child is to be. A child takes orders
// on its standard input and ends with it: see process_child_test.go. Times are those
// of one clock, bootTime, which all processes of a machine share.

// longTTL outlasts testenv.Patience. No such session ends because the machine is busy, and a lock that becomes free
// did not wait for the lease. How long failovers take is tested on a simulated clock: see locktest's TestFailoverTimes.
const longTTL = time.Hour

// A replicaProcess is a child as its parent sees it.
type replicaProcess struct {
	*subprocess.Process
	id   uint64
	last chan answer // its last words

	mu      sync.Mutex
	orders  int
	answers map[int]chan answer
}

// processes are five of them.
type processes struct {
	t       *testing.T
	roles   map[uint64]role
	running map[uint64]*replicaProcess
}

// newProcesses starts five processes and waits until all are ready. Whatever is
// left of them is killed after the test. They mostly wait, so it makes the test parallel.
func newProcesses(t *testing.T, ttl, election time.Duration, change ...func(r *role)) *processes {
	t.Helper()
	t.Parallel()
	ps := &processes{t: t, roles: make(map[uint64]role), running: make(map[uint64]*replicaProcess)}
	members := make(map[uint64]string)
	for i, addr := range testenv.FreeAddresses(t, 5) {
		members[uint64(i+1)] = addr
	}
	for id, addr := range members {
		r := role{ID: id, Address: addr, Dir: t.TempDir(), Members: members, TTL: ttl, Election: election}
		for _, f := range change {
			f(&r)
		}
		ps.roles[id] = r
	}
	t.Cleanup(func() { ps.kill(ps.ids()...) })
	ps.start(1, 2, 3, 4, 5)
	ps.ready(1, 2, 3, 4, 5)
	for id, r := range ps.roles {
		testenv.Eventually(t, "the feature level", func() bool { return ps.ask(id, "status", "").Level == int(cmp.Or(r.Level, wire.Version)) })
	}
	return ps
}

func (ps *processes) ids() []uint64 {
	var ids []uint64
	for id := range ps.running {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

func (ps *processes) start(ids ...uint64) {
	ps.t.Helper()
	for _, id := range ids {
		text, err := json.Marshal(ps.roles[id])
		require.NoError(ps.t, err)
		cmd := subprocess.Self(roleVar + "=" + string(text))
		cmd.Stderr = os.Stderr
		p := &replicaProcess{id: id, last: make(chan answer, 1), answers: make(map[int]chan answer)}
		p.answers[0] = p.last
		p.Process, err = subprocess.Start(cmd, subprocess.Options{ReadStdout: p.readAnswers})
		require.NoError(ps.t, err)
		ps.running[id] = p
	}
}

func (p *replicaProcess) readAnswers(out io.Reader) {
	dec := json.NewDecoder(out)
	for {
		var a answer
		if dec.Decode(&a) != nil {
			return
		}
		p.mu.Lock()
		c := p.answers[a.Number]
		p.mu.Unlock()
		c <- a
	}
}

// give gives an order. The answer comes over the channel.
func (ps *processes) give(id uint64, do, name string) <-chan answer {
	ps.t.Helper()
	return ps.order(id, order{Do: do, Name: name})
}

func (ps *processes) order(id uint64, o order) <-chan answer {
	ps.t.Helper()
	p := ps.running[id]
	p.mu.Lock()
	p.orders++
	o.Number, o.Timeout = p.orders, testenv.Patience
	c := make(chan answer, 1)
	p.answers[o.Number] = c
	p.mu.Unlock()
	if err := json.NewEncoder(p.Stdin).Encode(o); err != nil { // a child that Open refused may have exited already
		ps.t.Logf("replica %d did not get %q: %v", id, o.Do, err)
	}
	return c
}

// get waits for an answer that has no error.
func (ps *processes) get(c <-chan answer) answer {
	ps.t.Helper()
	a := ps.await(c)
	require.Empty(ps.t, a.Err)
	return a
}

func (ps *processes) await(c <-chan answer) answer {
	ps.t.Helper()
	select {
	case a := <-c:
		return a
	case <-time.After(testenv.Patience + time.Second):
		ps.t.Fatal("no answer")
		return answer{}
	}
}

func (ps *processes) ask(id uint64, do, name string) answer {
	ps.t.Helper()
	return ps.get(ps.give(id, do, name))
}

func (ps *processes) ready(ids ...uint64) {
	ps.t.Helper()
	for _, id := range ids {
		ps.ask(id, "ready", "")
	}
}

// kill kills processes and waits for their end. It returns the moment before.
func (ps *processes) kill(ids ...uint64) time.Duration {
	ps.t.Helper()
	before := boottime.Now()
	for _, id := range ids {
		ps.running[id].Kill()
	}
	for _, id := range ids {
		<-ps.running[id].Done()
		delete(ps.running, id)
	}
	return before
}

// leader waits until all running processes believe in the same one that runs.
func (ps *processes) leader() uint64 {
	ps.t.Helper()
	var leader uint64
	testenv.Eventually(ps.t, "one leader for all", func() bool {
		seen := make(map[uint64]bool)
		for id := range ps.running {
			leader = ps.ask(id, "status", "").Leader
			seen[leader] = true
		}
		return len(seen) == 1 && ps.running[leader] != nil
	})
	return leader
}

// other is a running process that is none of these.
func (ps *processes) other(but ...uint64) uint64 {
	for _, id := range ps.ids() {
		if !slices.Contains(but, id) {
			return id
		}
	}
	ps.t.Fatal("no other")
	return 0
}

// hold lets a process take a lock, and another one wait in the queue for it. It
// returns the hold's token and how to learn of the waiter's grant.
func (ps *processes) hold(holder, waiter uint64, name string) (fencing.Token, <-chan answer) {
	ps.t.Helper()
	return ps.holdFor(0, holder, waiter, name)
}

// holdFor is hold with a session of this TTL. In a test of what becomes free with its lease, that is the only short one: no
// other session ends because the machine stood still.
func (ps *processes) holdFor(ttl time.Duration, holder, waiter uint64, name string) (fencing.Token, <-chan answer) {
	ps.t.Helper()
	token := ps.get(ps.order(holder, order{Do: "acquire", Name: name, TTL: ttl})).Token
	waits := ps.give(waiter, "acquire", name)
	// The waiter's call has come before the answer to this one, which is one
	// batch later.
	ps.ask(waiter, "acquire", name+"/waiter is in line")
	return token, waits
}

// spans are measured times, logged together.
type spans []time.Duration

func (s spans) String() string {
	s = slices.Sorted(slices.Values(s))
	return fmt.Sprintf("%d times: min %v, median %v, max %v", len(s), s[0].Round(time.Millisecond),
		s[len(s)/2].Round(time.Millisecond), s[len(s)-1].Round(time.Millisecond))
}

// After a SIGKILL of the leader, every other replica grants locks again.
func TestProcessesLeaderKilled(t *testing.T) {
	testenv.SkipRealTime(t)
	ps := newProcesses(t, longTTL, 0)
	var first, last spans
	for round := range testenv.Sized(t, 4, 2) {
		leader := ps.leader()
		// Calls on every other replica, begun just after the kill.
		at := ps.kill(leader)
		var calls []<-chan answer
		for _, id := range ps.ids() {
			calls = append(calls, ps.give(id, "acquire", fmt.Sprintf("round %d/%d", round, id)))
		}
		var took spans
		for _, c := range calls {
			took = append(took, ps.get(c).At-at)
		}
		slices.Sort(took)
		t.Logf("leader %d killed: granted elsewhere after %v", leader, took)
		first, last = append(first, took[0]), append(last, took[len(took)-1])
		ps.start(leader)
		ps.ready(leader)
	}
	t.Logf("first grant elsewhere, %v", first)
	t.Logf("a grant on each of the four others, %v", last)
}

// A process that is killed and started again, or shut down, gives back what it held before its lease ends.
func TestProcessesRestartedAndShutDown(t *testing.T) {
	testenv.SkipRealTime(t)
	ps := newProcesses(t, longTTL, 0)
	for _, leads := range []bool{false, true} {
		name := fmt.Sprintf("restarted, leads: %v", leads)
		holder := ps.leader()
		if !leads {
			holder = ps.other(holder)
		}
		waiter := ps.other(holder, ps.leader())
		token, waits := ps.hold(holder, waiter, name)
		killed := ps.kill(holder)
		started := boottime.Now()
		ps.start(holder)
		got := ps.get(waits)
		t.Logf("%s: granted %v after the start, %v after the kill", name, got.At-started, got.At-killed)
		require.Greater(t, got.Token, token)
		ps.ready(holder)
	}
	for i, leads := range []bool{false, true} {
		holder := ps.leader()
		if !leads {
			holder = ps.other(holder)
		}
		waiter := ps.other(holder, ps.leader())
		name := fmt.Sprint("shut down ", i)
		token, waits := ps.hold(holder, waiter, name)
		ended := ps.give(holder, "shutdown", "")
		got, end := ps.get(waits), ps.get(ended)
		span := got.At - end.Called
		t.Logf("%s, leads: %v: granted after %v, Shutdown took %v", name, leads, span, end.At-end.Called)
		require.Greater(t, got.Token, token)
		ps.kill(holder)
		ps.start(holder)
		ps.ready(holder)
	}
}

// When a holder's process is killed, the next waiter is granted after the end of its
// lease, also when that process led. A holder that is stopped for longer
// than its lease finds that out at its first look, and its write is refused.
//
// In nforgeio/neonKUBE#80, no follower took over after the leader had exited abnormally.
func TestProcessesHolderKilledOrStopped(t *testing.T) {
	if testenv.Short(t) {
		t.Skip("waits for two leases to end")
	}
	ttl := 5 * time.Second // the shortest at the default election timeout
	if os.Getenv(testenv.LongVar) != "" {
		ttl = quorumlock.DefaultSessionTTL
	}
	ps := newProcesses(t, longTTL, 0)
	waiter := ps.leader() // it lives on, while of two others one is killed and one stopped
	victim := ps.other(waiter)
	stopped := ps.other(waiter, victim)
	_, afterKill := ps.holdFor(ttl, victim, waiter, "killed")
	token, afterStop := ps.holdFor(ttl, stopped, waiter, "stopped")
	watch := ps.give(stopped, "watch", "stopped")
	ps.ask(stopped, "status", "") // watch has begun
	require.NoError(t, ps.running[stopped].Pause())
	killed := ps.kill(victim)
	ps.followed("a follower", afterKill, killed, ttl)
	got := ps.get(afterStop)
	require.NoError(t, ps.running[stopped].Resume())
	woken := ps.get(watch)
	t.Logf("stopped for %v; at the first look quorumlock.Hold.Err is %q and ctx.Err is %q", woken.Pause, woken.HoldErr, woken.CtxErr)
	require.Contains(t, woken.HoldErr, "lost")
	require.Equal(t, context.Canceled.Error(), woken.CtxErr)
	require.Equal(t, token, woken.Token)
	var store fencing.MemGuard
	require.NoError(t, store.Admit(t.Context(), "stopped", got.Token))
	require.ErrorIs(t, store.Admit(t.Context(), "stopped", woken.Token), fencing.ErrStale)
	ps.start(victim)
	ps.ready(victim)

	leader := ps.leader()
	_, waits := ps.holdFor(ttl, leader, ps.other(leader), "leader killed")
	ps.followed("the leader", waits, ps.kill(leader), ttl)
}

// followed waits for the grant to who comes after a process that was killed.
func (ps *processes) followed(who string, waits <-chan answer, killed, ttl time.Duration) {
	ps.t.Helper()
	took := ps.get(waits).At - killed
	ps.t.Logf("%s killed: the next was granted after %v of a TTL of %v", who, took, ttl)
}

// A leader that holds a lock, and whose processor is kept so busy that it neither renews
// nor hears of anything in time, trusts its hold no more when the next is granted.
//
// In openshift/origin#7845, leaders overlapped when the CPU was saturated.
func TestProcessesBusyHolder(t *testing.T) {
	if testenv.Short(t) {
		t.Skip("keeps a processor busy until a lease ends")
	}
	ps := newProcesses(t, longTTL, 300*time.Millisecond)
	leader := ps.leader()
	token, waits := ps.holdFor(1500*time.Millisecond, leader, ps.other(leader), "busy")
	busy := ps.give(leader, "busy", "busy")
	got, last := ps.get(waits), ps.get(busy)
	t.Logf("last trusted %v before the next was granted", got.At-last.At)
	require.Less(t, last.At, got.At, "two holders")
	require.Greater(t, got.Token, token)
}

// After all five were killed and started again, tokens go on growing, and what the
// dead held is free at once.
//
// In hazelcast/hazelcast#20319, a cluster never recovered once fewer than two members were left.
func TestProcessesAllRestarted(t *testing.T) {
	ps := newProcesses(t, longTTL, 300*time.Millisecond)
	token := ps.ask(1, "acquire", "kept").Token
	for range testenv.Sized(t, 3, 1) {
		ps.kill(1, 2, 3, 4, 5)
		started := boottime.Now()
		ps.start(1, 2, 3, 4, 5)
		ps.ready(1, 2, 3, 4, 5)
		ready := boottime.Now()
		got := ps.ask(2, "acquire", "kept")
		t.Logf("all five ready after %v, the lock of a dead one granted %v later", ready-started, got.At-ready)
		require.Greater(t, got.Token, token)
		token = got.Token
	}
}
