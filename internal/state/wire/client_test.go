package wire

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/sessions"
)

// Release cee3eef wrote a replica with a large id as a client without TTL and key, and dropped its commands in epoch 2.
func TestSnapshotThatMayHaveDivergedIsRefused(t *testing.T) {
	read := func(epoch uint64) error {
		r := reader{buf: []byte{0, 0, 0}}
		newDecoder(&r).client(&sessions.Process{Replica: 5_000_000_000, Epoch: epoch}, 3)
		return r.err
	}
	require.NoError(t, read(1))
	require.ErrorContains(t, read(2), "replica 5000000000")
	require.ErrorIs(t, read(3), ErrMalformed)
}
