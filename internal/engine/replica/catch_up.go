package replica

import (
	"io"
	"sync/atomic"
)

// A catchUpCounter counts the work by which a replica catches up. The count has no unit: only its changes matter. See
// raft.Lag.Progress.
type catchUpCounter struct {
	count         atomic.Uint64
	pendingChunks atomic.Int64 // snapshot chunks that are being written
}

// progress returns this counter's share of raft.Lag.Progress, which is never 0.
func (c *catchUpCounter) progress() uint64 { return c.count.Load() + 1 }

// advance counts a piece of work. c may be nil.
func (c *catchUpCounter) advance() {
	if c != nil {
		c.count.Add(1)
	}
}

// storeChunk runs store, which writes a snapshot chunk, and counts the chunk if it was stored.
func (c *catchUpCounter) storeChunk(store func() bool) (stored bool) {
	c.pendingChunks.Add(1)
	defer c.pendingChunks.Add(-1)
	if stored = store(); stored {
		c.advance()
	}
	return stored
}

// noteSlowTransfer counts a notice that a snapshot is on its way, since one chunk can take long on a slow network. The
// notices also continue while the sender waits for this replica's disk, which is no progress.
func (c *catchUpCounter) noteSlowTransfer() {
	if c.pendingChunks.Load() == 0 {
		c.advance()
	}
}

// A countedReader advances a counter at each read.
type countedReader struct {
	io.Reader
	counter *catchUpCounter
}

func (r countedReader) Read(b []byte) (int, error) {
	r.counter.advance()
	return r.Reader.Read(b)
}
