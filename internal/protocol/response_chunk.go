package protocol

import (
	"fmt"
	"slices"
)

// A ResponseChunk is a part of the responses on a link. The server limits the chunks in flight, so that a large read on a
// slow path does not delay the notices behind it.
type ResponseChunk struct {
	Queue   int    // SingleResponses or StreamedResponses
	WantAck bool   // the client must answer with ChunkAck
	Data    []byte // the next bytes of the queue: responses in JSON, each followed by a newline
}

// Watches and lists have a queue of their own, so that they do not delay other reads.
const (
	SingleResponses = iota
	StreamedResponses
	ResponseQueues
)

// ChunkAck acknowledges a chunk and those before it. It is a QueryAck for the number 0, which no query has.
var ChunkAck = JSONFrame(FrameQuery, Query{Kind: QueryAck})

// Frame encodes c as a FrameResponses.
func (c ResponseChunk) Frame() []byte {
	var wantAck byte
	if c.WantAck {
		wantAck = 1
	}
	return slices.Concat([]byte{FrameResponses, byte(c.Queue), wantAck}, c.Data)
}

// ReadResponseChunk decodes a FrameResponses. The result aliases the frame.
func ReadResponseChunk(frame []byte) (ResponseChunk, error) {
	if len(frame) < 3 || frame[1] >= ResponseQueues {
		return ResponseChunk{}, fmt.Errorf("%w: no such queue of responses", ErrMalformed)
	}
	return ResponseChunk{Queue: int(frame[1]), WantAck: frame[2] != 0, Data: frame[3:]}, nil
}
