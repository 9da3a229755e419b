package session

import (
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Of a queue that was long, no more room is kept than a batch needs, also when the last of
// it lie at the end of that room.
func TestQueueKeepsLittleRoom(t *testing.T) {
	for _, long := range []int{1, limits.MaxBatchCommands, limits.MaxBatchCommands + 1, 9*limits.MaxBatchCommands + 7} {
		queue, want := make([]*lockRequest, long), make([]*lockRequest, long)
		for i := range queue {
			queue[i] = new(lockRequest)
		}
		copy(want, queue)
		gone := make(chan struct{})
		runtime.AddCleanup(&queue[0], func(gone chan struct{}) { close(gone) }, gone)
		for len(queue) > 0 {
			n := min(len(queue), limits.MaxBatchCommands)
			require.True(t, slices.Equal(want[:n], queue[:n]))
			queue, want = dropFront(queue, n), want[n:]
		}
		require.LessOrEqual(t, cap(queue), limits.MaxBatchCommands)
		if long > limits.MaxBatchCommands {
			freed := func() bool { runtime.GC(); return proc.IsClosed(gone) }
			require.Eventually(t, freed, time.Minute, time.Millisecond, "the long room is given back")
		}
		runtime.KeepAlive(queue)
	}
}
