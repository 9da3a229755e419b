package lockfsm

import (
	"bytes"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// say applies one entry of the process 1.1 and returns its effects as text.
func say(f *FSM, e wire.Entry, commands ...wire.Command) []string {
	e.Commands = commands
	if e.Replica == 0 {
		e.Replica, e.Epoch = 1, 1
	}
	var texts []string
	for _, e := range f.Apply(wire.AppendEntry(nil, &e)) {
		texts = append(texts, e.String())
	}
	return texts
}

// A line is never longer than the format can hold, whatever limit is asked for.
func TestLineHasAnEnd(t *testing.T) {
	if testenv.Short(t) {
		t.Skip("a million waiters")
	}
	f := New(wire.Version)
	say(f, wire.Entry{}, wire.Command{Op: wire.Boot})
	say(f, wire.Entry{Batch: 1}, wire.Command{Op: wire.Open, Session: 1, TTL: 10_000})
	id := sessions.ID{Replica: 1, Epoch: 1, Seq: 1}
	q := &queue.Queue{Name: "a"}
	f.table.addQueue(PageOf(Hash("a")), q)
	q.Hold(&queue.Claim{Session: id, Mode: queue.Exclusive}, 1)
	for range wire.MaxWaiters - 1 {
		q.Wait(&queue.Claim{Session: id, Mode: queue.Exclusive})
	}
	acquire := wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: 1, Name: "a", Mode: 1, Wait: true, MaxWaiters: math.MaxUint64}
	require.Equal(t, []string{`batch 1.1 #2`, `queued "a" to 1.1.1/1`}, say(f, wire.Entry{Batch: 2}, acquire))
	acquire.RequestSeq = 2
	require.Equal(t, []string{`batch 1.1 #3`, `refused "a" to 1.1.1/2: queue full`}, say(f, wire.Entry{Batch: 3}, acquire))
}

func TestEffectsAndCausesHaveNames(t *testing.T) {
	seen := map[string]bool{}
	for k := Renewed; k <= Halted; k++ {
		require.NotEmpty(t, k.String())
		require.False(t, seen[k.String()])
		seen[k.String()] = true
	}
	clear(seen)
	for c := CauseHeld; c <= causeOtherDisk; c++ {
		require.NotEmpty(t, c.String())
		require.False(t, seen[c.String()])
		seen[c.String()] = true
	}
}

// What is well formed and still cannot be: the machine's own invariants.
func TestRestoreRefusesWhatCannotBe(t *testing.T) {
	type lines = []*queue.Queue
	line := func(name string, id sessions.ID, seq uint64, token fencing.Token) *queue.Queue {
		q := &queue.Queue{Name: name}
		q.Hold(&queue.Claim{Session: id, Seq: seq, Mode: queue.Exclusive}, token)
		return q
	}
	id := sessions.ID{Replica: 1, Epoch: 1, Seq: 1}
	read := func(ls lines) error {
		registry := new(sessions.Registry)
		registry.Boot(1, 1)
		registry.Open(sessions.Session{ID: id})
		registry.Number(id, 2)
		var b bytes.Buffer
		w := wire.NewSnapshotWriter(&b, wire.BaseVersion)
		_, _ = w.Write(wire.AppendHead(nil, wire.SnapshotHead{Token: 10, Registry: registry, Queues: len(ls)}))
		for _, q := range ls {
			_, _ = w.Write(wire.AppendQueue(nil, q))
		}
		_ = w.Close()
		_, err := Restore(&b, wire.Version)
		return err
	}
	delayed := func(name string, bars ...uint64) *queue.Queue {
		q := &queue.Queue{Name: name}
		for _, b := range bars {
			q.AddDelay(queue.Delay{ID: b, For: time.Second})
		}
		return q
	}
	waiting := func(q *queue.Queue, seq uint64) *queue.Queue {
		q.Wait(&queue.Claim{Session: id, Seq: seq, Mode: queue.Exclusive})
		return q
	}
	set := func(seq uint64, names ...string) (ls lines) {
		var parts []*queue.Claim
		for i, name := range names {
			c := &queue.Claim{Session: id, Seq: seq, Mode: queue.Exclusive}
			parts = append(parts, c)
			ls = append(ls, &queue.Queue{Name: name})
			ls[i].Hold(c, fencing.Token(i+1))
		}
		queue.Join(parts)
		return ls
	}
	require.NoError(t, read(lines{line("a", id, 1, 10), line("b", id, 2, 1)}))
	require.NoError(t, read(append(set(1, "a", "b"), waiting(delayed("c", 9, 10), 2))))
	for what, ls := range map[string]lines{
		"a line that nobody is in":      {{Name: "a"}},
		"a line that stands twice":      {line("a", id, 1, 1), line("a", id, 2, 2)},
		"a claim that stands twice":     {line("a", id, 1, 1), line("b", id, 1, 2)},
		"a token never granted":         {line("a", id, 1, 11)},
		"a number never given":          {line("a", id, 3, 1)},
		"a session not in the registry": {line("a", sessions.ID{Replica: 1, Epoch: 1, Seq: 2}, 1, 1)},
		"a life that is over":           {line("a", sessions.ID{Replica: 1, Epoch: 2, Seq: 1}, 1, 1)},

		"a waiter that nobody is in the way of": {waiting(&queue.Queue{Name: "a"}, 1)},
		"a set and one claim of its number":     append(set(1, "b", "c"), waiting(line("d", id, 2, 3), 1)),
		"one claim and a set of its number":     append(lines{waiting(line("a", id, 2, 3), 1)}, set(1, "b", "c")...),
		"a part of a set":                       set(1, "b", "c")[:1],
		"a bar never numbered":                  {delayed("a", 11)},
		"a bar that stands twice":               {delayed("a", 3, 3)},
		"a bar that stands on two names":        {delayed("a", 3), delayed("b", 3)},
	} {
		err := read(ls)
		require.ErrorIs(t, err, wire.ErrMalformed, what)
	}
}

// Where a name's page is sets the order of a snapshot, on every replica of every
// version.
func TestPageOfANameIsForEver(t *testing.T) {
	require.Equal(t, 4096, Pages)
	for name, page := range map[string]int{"": 0, "a": 816, "invoice/2026-00017": 1685, "Größe/€": 780} {
		require.Equal(t, page, PageOf(Hash(name)), name)
	}
}
