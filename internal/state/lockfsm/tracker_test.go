package lockfsm

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
)

// A tracker that nobody drains takes bounded memory, says that it has missed names, and shows in no snapshot.
func TestTrackersOverflow(t *testing.T) {
	f, untracked := New(wire.Version), New(wire.Version)
	var batch uint64
	apply := func(c ...wire.Command) {
		entry := wire.AppendEntry(nil, &wire.Entry{Replica: 1, Epoch: 1, Batch: batch, Commands: c})
		f.Apply(entry)
		untracked.Apply(entry)
		batch++
	}
	acquire := func(name string) wire.Command {
		return wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: batch, Name: name, Mode: uint8(queue.Exclusive)}
	}
	apply(wire.Command{Op: wire.Boot})
	apply(wire.Command{Op: wire.Open, Session: 1, TTL: 1000})

	k := f.Track("a/")
	apply(acquire("a/kept"))
	apply(acquire("b/kept"))
	names, ok := f.Drain(k)
	require.True(t, ok)
	require.Equal(t, []string{"a/kept"}, names)
	require.Equal(t, untracked.View().Bytes(), f.View().Bytes())

	churn := func() {
		for i := range baseTrackLimit * 2 / 3 {
			name := fmt.Sprint("a/", i)
			apply(acquire(name), wire.Command{Op: wire.Release, Session: 1, RequestSeq: batch, NameHash: Hash(name)})
		}
	}
	for range 2 {
		churn()
		names, ok = f.Drain(k)
		require.True(t, ok, "what was drained counts no more")
		require.Len(t, names, baseTrackLimit*2/3)
	}
	churn()
	churn()
	require.Empty(t, k.names)
	_, ok = f.Drain(k)
	require.False(t, ok)
	f.Untrack(k)
	require.Zero(t, f.table.tracked)
}
