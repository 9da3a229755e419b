package lockfsm_test

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lockfsmtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An idle name costs nothing: two million that were taken and freed once each leave
// nothing behind but the token.
//
// In hazelcast/hazelcast#4432, #18003, #20315, #25344, #26402 and #26526, locks that were no longer used kept taking
// memory. In Netflix/curator#29, their empty parent nodes were left behind.
func TestIdleNamesCostNothing(t *testing.T) {
	testenv.SkipSlow(t)
	names := testenv.Sized(t, 2_000_000, 200_000)
	f := lockfsm.New(wire.Version)
	f.SetToken(1_796_000_000_000_000) // as large as they are
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	s.Acquire(1, 1, "first")
	s.Release(1, 1, "first")
	s.Flush()
	first := f.View().Token()

	hold := uint64(1)
	takeAndFree := func(n int) {
		for range n {
			hold++
			name := "job/" + strconv.FormatUint(hold, 10)
			s.Acquire(1, hold, name)
			s.Release(1, hold, name)
		}
		s.Flush()
	}
	takeAndFree(20_000)
	heapBefore, snapshotBefore := testenv.HeapInUse(), len(f.View().Bytes())
	start := cpuTime(t)
	takeAndFree(names)
	t.Logf("%d names in %v", names, cpuTime(t)-start)

	require.Less(t, testenv.HeapInUse()-heapBefore, 1<<20, "heap before: %d", heapBefore)
	require.LessOrEqual(t, len(f.View().Bytes()), snapshotBefore+16) // the numbers in it have grown
	require.Zero(t, f.View().Locks())
	lockfsm.Check(t, f)

	hold++
	s.Acquire(1, hold, "first")
	effects := s.Flush()
	require.Equal(t, lockfsm.Granted, effects[1].Kind)
	require.Equal(t, first+fencing.Token(names+20_000)+1, effects[1].Token)
}

// Nor does a name that was idle after a time in which very many were held at once.
func TestBestDaysCostNothing(t *testing.T) {
	testenv.SkipSlow(t)
	names := testenv.Sized(t, 200_000, 100_000)
	f := lockfsm.New(wire.Version)
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	day := func() {
		for i := range uint64(names) {
			s.Acquire(1, i+1, "job/"+strconv.FormatUint(i, 10))
		}
		for i := range uint64(names) {
			s.Release(1, i+1, "job/"+strconv.FormatUint(i, 10))
		}
		s.Flush()
	}
	before := testenv.HeapInUse()
	day()
	s.Add(wire.Command{Op: wire.Close, Session: 2}) // the last effects hold on to what they name
	s.Flush()
	after := testenv.HeapInUse()
	require.Zero(t, f.View().Locks())
	require.Less(t, after-before, 3<<20, "%d names, heap before: %d", names, before)
	runtime.KeepAlive(s)
}

// The bytes of a held lock with a name of 60, of which there are two million: the
// target is 160. With fewer the pages' own room weighs more.
func TestHeldLockSize(t *testing.T) {
	testenv.SkipSlow(t)
	names := testenv.Sized(t, 2_000_000, 100_000)
	f := lockfsm.New(wire.Version)
	f.SetToken(1_796_000_000_000_000) // as large as they are
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	before := testenv.HeapInUse()
	for i := range uint64(names) {
		s.Acquire(1, i+1, fmt.Sprintf("%060d", i))
	}
	s.Flush()
	each := (testenv.HeapInUse() - before) / names
	t.Logf("%d bytes for a held lock with a name of 60", each)
	require.LessOrEqual(t, each, testenv.Sized(t, 160, 250))
	require.Equal(t, names, f.View().Locks())
	runtime.KeepAlive(s)
}

// Who leaves a line costs the same from any place in it.
func TestLongLine(t *testing.T) {
	waiters := testenv.Sized(t, 100_000, 2_000)
	f := lockfsm.New(wire.Version)
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	s.Acquire(1, 1, "a")
	s.Flush()
	first := uint64(2) // the number of the first waiter
	fill := func() {
		for i := range uint64(waiters) {
			s.Acquire(1, first+i, "a")
		}
		s.Flush()
	}
	leave := func(order func(i int) int) time.Duration {
		start := cpuTime(t)
		for i := range waiters {
			s.Release(1, first+uint64(order(i)), "a")
		}
		s.Flush()
		took := cpuTime(t) - start
		require.Zero(t, f.View().Queue("a").Waiting())
		first += uint64(waiters)
		return took
	}
	fill()
	head := leave(func(i int) int { return i })
	fill()
	tail := leave(func(i int) int { return waiters - 1 - i })
	fill()
	// From the middle outwards: 0, 1, 2, 3, 4 become 2, 3, 1, 4, 0.
	middle := leave(func(i int) int {
		if i%2 == 0 {
			return (waiters-1)/2 - i/2
		}
		return (waiters-1)/2 + 1 + i/2
	})
	t.Logf("%d leave from the head in %v, from the tail in %v, from the middle in %v", waiters, head, tail, middle)
	// One that walked half the line each time would take thousands of times as long.
	require.Less(t, middle, 50*head+time.Second)
	lockfsm.Check(t, f)

	// And they are served in order, one entry each, at the same cost.
	fill()
	s.Release(1, 1, "a")
	for i := range uint64(waiters) - 1 {
		s.Release(1, first+i, "a")
	}
	s.Flush()
	last := f.View().Claim(sessions.ID{Replica: 1, Epoch: 1, Seq: 1}, "a", first+uint64(waiters)-1)
	require.True(t, last.Holds() && f.View().Queue("a").Holding() == 1)
}

// A page that is full refuses another name, and takes it when there is room again.
func TestFullPage(t *testing.T) {
	f := lockfsm.New(wire.Version)
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	s.Acquire(1, 1, "a")
	s.Flush()
	other := ""
	for i := 0; other == ""; i++ {
		if name := strconv.Itoa(i); lockfsm.PageOf(lockfsm.Hash(name)) == lockfsm.PageOf(lockfsm.Hash("a")) {
			other = name
		}
	}
	f.Crowd("a", lockfsm.MaxSlots-1) // as if there were so many
	s.Acquire(1, 2, other)
	require.Equal(t, lockfsm.CauseQueueFull, s.Flush()[1].Cause)
	f.Crowd("a", 1-lockfsm.MaxSlots)
	s.Acquire(1, 3, other)
	require.Equal(t, lockfsm.Granted, s.Flush()[1].Kind)
	lockfsm.Check(t, f)
}

// A session that ends with very many holds, and someone behind each of them.
func TestSessionEndsWithManyHolds(t *testing.T) {
	holds := testenv.Sized(t, 100_000, 5_000)
	f := lockfsm.New(wire.Version)
	one, two := lockfsmtest.NewProposer(t, f, 1, 1), lockfsmtest.NewProposer(t, f, 2, 1)
	for i := range uint64(holds) {
		one.Acquire(1, i+1, "job/"+strconv.FormatUint(i, 10))
	}
	one.Flush()
	for i := range uint64(holds) {
		two.Acquire(1, i+1, "job/"+strconv.FormatUint(i, 10))
		one.Acquire(1, uint64(holds)+i+1, "job/"+strconv.FormatUint(i, 10)) // and it waits for its own
	}
	two.Flush()
	one.Flush()

	start := cpuTime(t)
	e := wire.Entry{Replica: 2, Epoch: 1, Commands: []wire.Command{{Op: wire.Expire, Replica: 1, Epoch: 1, TTL: 10_000}}}
	effects := f.Apply(wire.AppendEntry(nil, &e))
	took := cpuTime(t) - start
	t.Logf("%d holds and as many waits ended in one entry, in %v", holds, took)
	require.Less(t, took, 10*time.Second)
	require.Len(t, effects, holds+1)
	last := fencing.Token(holds)
	for _, x := range effects[1:] {
		last++
		if x.Kind != lockfsm.Granted || x.Session.Replica != 2 || x.Token != last {
			t.Fatalf("%v, want a grant to 2.1.1 with token %d", x, last)
		}
	}
	lockfsm.Check(t, f)

	f.Apply(wire.AppendEntry(nil, &wire.Entry{Replica: 2, Epoch: 1, Renewal: 1}))
	require.LessOrEqual(t, f.Room(), lockfsm.ManyEffects, "the room for so many effects is not kept")
}

// effectsOf applies an entry outside the batches and returns its effects and how
// often it asked for memory.
func effectsOf(f *lockfsm.FSM, e wire.Entry) ([]lockfsm.Effect, uint64) {
	cmd := wire.AppendEntry(nil, &e)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	effects := f.Apply(cmd)
	runtime.ReadMemStats(&after)
	return effects, after.Mallocs - before.Mallocs
}

// A thousand waiters whose session has died are out of the line in the entry that
// says so, and the next live one has the lock in that same entry: it never meets
// them, in whatever modes they waited.
func TestDeadWaitersCostNothing(t *testing.T) {
	const dead = 1000
	cost := func(waiters uint64) uint64 {
		f := lockfsm.New(wire.Version)
		holder, dying, live := lockfsmtest.NewProposer(t, f, 1, 1), lockfsmtest.NewProposer(t, f, 2, 1), lockfsmtest.NewProposer(t, f, 3, 1)
		holder.Acquire(1, 1, "a")
		holder.Flush()
		for i := range waiters {
			dying.Take(1, i+1, "a", queue.Exclusive+queue.Mode(i%2), 0, 0)
		}
		dying.Flush()
		live.Acquire(1, 1, "a")
		live.Flush()

		died, _ := effectsOf(f, wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Expire, Replica: 2, Epoch: 1, TTL: 10_000}}})
		require.Len(t, died, 1, "that the session ended, and not of each wait")
		require.Equal(t, 1, f.View().Queue("a").Waiting())
		lockfsm.Check(t, f)
		effects, allocs := effectsOf(f, wire.Entry{Replica: 1, Epoch: 1, Batch: 3, Commands: []wire.Command{{Op: wire.Release, Session: 1, RequestSeq: 1, NameHash: lockfsm.Hash("a")}}})
		require.Equal(t, []string{"batch 1.1 #3", `released "a" by 1.1.1/1 token 1`, `granted "a" to 3.1.1/1 token 2`}, lockfsm.EffectTexts(effects))
		return allocs
	}
	none := cost(0)
	require.LessOrEqual(t, cost(dead), none+50, "a hand-over without any dead waiters asks for memory %d times", none)

	// And if it is the holder that dies too, all of it is one entry.
	f := lockfsm.New(wire.Version)
	dying, live := lockfsmtest.NewProposer(t, f, 2, 1), lockfsmtest.NewProposer(t, f, 3, 1)
	for i := range uint64(dead) {
		dying.Take(1, i+1, "a", queue.Exclusive+queue.Mode(i%2), 0, 0)
	}
	dying.Flush()
	live.Acquire(1, 1, "a")
	live.Flush()
	effects, _ := effectsOf(f, wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Expire, Replica: 2, Epoch: 1, TTL: 10_000}}})
	require.Equal(t, []string{"ended 2.1.1: expired", `granted "a" to 3.1.1/1 token 2`}, lockfsm.EffectTexts(effects))
	lockfsm.Check(t, f)
}

// Very many readers of one name, a writer behind them, and one word that ends them all.
func TestManyReaders(t *testing.T) {
	testenv.SkipSlow(t)
	const readers = 10_000
	f := lockfsm.New(wire.Version)
	s, writer := lockfsmtest.NewProposer(t, f, 1, 1), lockfsmtest.NewProposer(t, f, 2, 1)
	fill := func(from uint64) {
		for i := range uint64(readers) {
			s.Take(1, from+i, "a", queue.Shared, 0, 0)
		}
		s.Flush()
	}
	start := cpuTime(t)
	fill(1)
	require.Equal(t, readers, f.View().Queue("a").Holding())
	require.Equal(t, fencing.Token(1), f.View().Token(), "one generation, one token")
	writer.Acquire(1, 1, "a")
	writer.Flush()
	for i := range uint64(readers) {
		s.Release(1, i+1, "a")
	}
	s.Flush()
	require.True(t, f.View().Queue("a").Alone().Session.Replica == 2)
	require.Equal(t, fencing.Token(2), f.View().Token())

	// They come back behind the writer, are let in by its leaving, and revoked.
	fill(readers + 1)
	writer.Release(1, 1, "a")
	require.Len(t, writer.Flush(), 2+readers)
	lockfsm.Check(t, f)
	whole := f.View().Bytes()
	restored, err := lockfsm.Restore(bytes.NewReader(whole), wire.Version)
	require.NoError(t, err)
	require.True(t, bytes.Equal(whole, restored.View().Bytes()))
	writer.Acquire(1, 2, "a")
	writer.Add(wire.Command{Op: wire.Revoke, Name: "a", Extras: &wire.Extras{Token: 3}})
	require.Len(t, writer.Flush(), 1+1+readers+2, "queued, each of them lost, granted, answered")
	require.True(t, f.View().Queue("a").Alone().Session.Replica == 2)
	t.Logf("%d readers came and went twice in %v", readers, cpuTime(t)-start)
	require.Less(t, cpuTime(t)-start, 30*time.Second)
	lockfsm.Check(t, f)
}

// A counted lock with as many permits as there may be, one each and all at once.
func TestManyPermits(t *testing.T) {
	testenv.SkipSlow(t)
	const n = wire.MaxPermits
	f := lockfsm.New(wire.Version)
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	start := cpuTime(t)
	for i := range uint64(n) {
		s.Take(1, i+1, "a", queue.Counted, 1, n)
	}
	s.Take(1, n+1, "a", queue.Counted, 1, n)
	s.Flush()
	q := f.View().Queue("a")
	require.Equal(t, []int{n, 1}, []int{q.Holding(), q.Waiting()})
	s.Release(1, 40_001, "a")
	effects := s.Flush()
	require.Equal(t, lockfsm.Granted, effects[2].Kind)
	id := sessions.ID{Replica: 1, Epoch: 1, Seq: 1}
	require.Equal(t, []uint32{40_000}, f.View().Claim(id, "a", n+1).Slots)
	lockfsm.Check(t, f)

	s.Take(1, n+2, "a", queue.Counted, n, n)
	s.Take(1, n+3, "a", queue.Counted, 1, n)
	s.Flush()
	for i := range uint64(n) + 1 {
		if i != 40_000 {
			s.Release(1, i+1, "a")
		}
	}
	s.Flush()
	all := f.View().Claim(id, "a", n+2)
	require.Len(t, all.Slots, n)
	require.Equal(t, []uint32{0, n - 1}, []uint32{all.Slots[0], all.Slots[n-1]})
	whole := f.View().Bytes()
	restored, err := lockfsm.Restore(bytes.NewReader(whole), wire.Version)
	require.NoError(t, err)
	require.True(t, bytes.Equal(whole, restored.View().Bytes()))
	s.Release(1, n+2, "a")
	require.Equal(t, lockfsm.Granted, s.Flush()[2].Kind)
	t.Logf("%d permits came and went in %v", n, cpuTime(t)-start)
	require.Less(t, cpuTime(t)-start, 30*time.Second)
	lockfsm.Check(t, f)
}

// As many jobs as there may be: no new one is taken then, the known ones go on, and
// one that is forgotten makes room.
func TestManyJobs(t *testing.T) {
	testenv.SkipSlow(t)
	const n = wire.MaxJobs
	f := lockfsm.New(wire.Version)
	s := lockfsmtest.NewProposer(t, f, 1)
	claim := func(job int, tick int64, call uint64) {
		s.Add(wire.Command{Op: wire.ClaimTick, Name: fmt.Sprintf("job/%05d", job), Extras: &wire.Extras{Tick: tick, CallID: call}})
	}
	before := testenv.HeapInUse()
	for i := range n {
		claim(i, int64(i), uint64(i))
	}
	s.Flush()
	require.Equal(t, n, f.Jobs())
	t.Logf("%d bytes for a job", (testenv.HeapInUse()-before)/n)

	full := f.View().Bytes()
	claim(n, 1, n)
	require.Equal(t, []string{"batch 1.1 #17", "answered call 65536 of 1.1: too many jobs"}, lockfsm.EffectTexts(s.Flush()))
	claim(n-1, n-1, n-1)
	claim(n-1, n-1, n)
	require.Equal(t, []string{"batch 1.1 #18", "answered call 65535 of 1.1", "answered call 65536 of 1.1: claimed"}, lockfsm.EffectTexts(s.Flush()))
	require.Equal(t, n, f.Jobs())
	lockfsm.Check(t, f)

	restored, err := lockfsm.Restore(bytes.NewReader(full), wire.Version)
	require.NoError(t, err)
	require.True(t, slices.Equal(f.JobList(), restored.JobList()))
	require.True(t, bytes.Equal(full, restored.View().Bytes()))

	claim(0, 1, n+1)
	s.Add(wire.Command{Op: wire.ForgetJob, Name: "job/00001", Extras: &wire.Extras{CallID: n + 2}})
	claim(n, 1, n+3)
	claim(1, 1, n+4)
	require.Equal(t, []string{"batch 1.1 #19", `ticked "job/00000" tick 1 by 1.1`, "answered call 65537 of 1.1",
		`forgotten "job/00001"`, "answered call 65538 of 1.1", `ticked "job/65536" tick 1 by 1.1`, "answered call 65539 of 1.1",
		"answered call 65540 of 1.1: too many jobs"}, lockfsm.EffectTexts(s.Flush()))
	lockfsm.Check(t, f)

	start := cpuTime(t)
	head, c := f.BeginSnapshot()
	c.Close()
	t.Logf("marked in %v, %d bytes", cpuTime(t)-start, len(head))
	require.Less(t, cpuTime(t)-start, 5*time.Second)
	runtime.KeepAlive(s)
}

// A writer that waits is granted once those who were there before it have gone,
// however many readers go on coming.
func TestWriterDoesNotStarve(t *testing.T) {
	f := lockfsm.New(wire.Version)
	s, writer := lockfsmtest.NewProposer(t, f, 1, 1), lockfsmtest.NewProposer(t, f, 2, 1)
	hold := uint64(0)
	come := func() { hold++; s.Take(1, hold, "a", queue.Shared, 0, 0) }
	for range 20 {
		come()
	}
	s.Flush()
	writer.Acquire(1, 1, "a")
	writer.Flush()
	for i := range uint64(20) {
		require.False(t, f.View().Claim(sessions.ID{Replica: 2, Epoch: 1, Seq: 1}, "a", 1).Holds())
		come() // one comes for each that leaves, so there are never less than 20
		s.Release(1, i+1, "a")
		s.Flush()
	}
	require.True(t, f.View().Claim(sessions.ID{Replica: 2, Epoch: 1, Seq: 1}, "a", 1).Holds())
	writer.Release(1, 1, "a")
	require.Len(t, writer.Flush(), 2+20)
}

// A snapshot of many locks is marked at once, and no page of it holds up the log.
func TestMarkAndPagesAreShort(t *testing.T) {
	names := testenv.Sized(t, 200_000, 5_000)
	f := lockfsm.New(wire.Version)
	s := lockfsmtest.NewProposer(t, f, 1, 1)
	for i := range uint64(names) {
		s.Acquire(1, i+1, fmt.Sprintf("%060d", i))
	}
	s.Flush()
	want := f.View().Bytes()
	got := bytes.NewBuffer(make([]byte, 0, len(want)))
	w := wire.NewSnapshotWriter(got, wire.BaseVersion)
	start := cpuTime(t)
	head, c := f.BeginSnapshot()
	mark := cpuTime(t) - start
	_, _ = w.Write(head)
	var took []time.Duration
	var page []byte
	for i := range lockfsm.Pages {
		s.Release(1, uint64(i)+1, fmt.Sprintf("%060d", i))
		s.Flush()
		start = cpuTime(t)
		page = c.AppendPage(page[:0], i)
		took = append(took, cpuTime(t)-start)
		_, _ = w.Write(page)
	}
	_ = w.Close()
	c.Close()
	require.True(t, bytes.Equal(want, got.Bytes()))
	slices.Sort(took)
	median := took[lockfsm.Pages/2]
	t.Logf("mark in %v, a page in %v, the longest in %v, %d bytes", mark, median, took[lockfsm.Pages-1], len(want))
	// Not the longest: it includes the work of the garbage collector.
	require.Less(t, median, 5*time.Millisecond)
	require.Less(t, mark, time.Second)
}

// A capture that was dropped must give nothing rather than something of a later state.
func TestEndedCaptureGivesNothing(t *testing.T) {
	f := lockfsmtest.SampleState()
	_, first := f.BeginSnapshot()
	_, second := f.BeginSnapshot()
	first.AppendPage(nil, 0)
	second.AppendPage(nil, 0)
	first.Close()
	require.Panics(t, func() { first.AppendPage(nil, 1) })
	second.AppendPage(nil, 1)
	first.Close()
	second.AppendPage(nil, 2)
	second.Close()
	require.Panics(t, func() { second.AppendPage(nil, 3) })
	require.Zero(t, f.View().SnapshotsInProgress())
}
