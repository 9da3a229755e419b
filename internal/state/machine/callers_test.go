package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

func TestOnlyACallerThatWasSilentIsNew(t *testing.T) {
	m, batches := New(wire.Version), make(map[uint64]uint64)
	apply := func(e wire.Entry) raft.Demand { return m.Apply(entriesOf([][]byte{wire.AppendEntry(nil, &e)})) }
	round := func(replica uint64) (hasNewCaller bool) {
		batches[replica]++
		open := wire.Command{Op: wire.Open, Session: batches[replica], TTL: 10_000}
		return apply(wire.Entry{Replica: replica, Epoch: 1, Batch: batches[replica], Commands: []wire.Command{open}}).HasNewCaller
	}
	for replica := range uint64(3) {
		apply(wire.Entry{Replica: replica + 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}})
	}
	for range 2 * answerRounds {
		require.False(t, round(1))
		require.False(t, round(2))
	}
	require.True(t, round(3))
	require.False(t, round(3))
}
