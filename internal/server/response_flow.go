package server

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// The bounds of a responseFlow in bytes.
const (
	minResponseWindow, maxResponseWindow = 2 << 10, 4 << 20
	maxChunk                             = 32 << 10
)

// idleTargets is the time after which an unused window starts small again, as a multiple of the target. The path may have changed.
const idleTargets = 100

// A responseFlow is the flow control of a link's responses. Socket buffers hold seconds of data on a slow path, and the
// acknowledgment of a renewal cannot overtake it. So the window grows only while the round trip stays near its minimum.
type responseFlow struct {
	target time.Duration // the delay that responses may add to the path
	// maxBaseline bounds how far minRoundTrip follows a path that seems longer. A client's links to slots share a path, and
	// each would otherwise take the delay that the others cause for distance.
	maxBaseline time.Duration

	queues    [protocol.ResponseQueues][]byte
	lastQueue int

	window       int
	inFlight     int          // bytes sent and not acknowledged
	unrequested  int          // those for which no acknowledgment was requested yet
	requests     []ackRequest // oldest first
	minRoundTrip time.Duration
	grownAt      time.Duration // when the window was last in full use
}

type ackRequest struct {
	bytes  int
	sentAt time.Duration
}

func newResponseFlow(target time.Duration) *responseFlow {
	return &responseFlow{target: target, maxBaseline: math.MaxInt64, window: minResponseWindow, minRoundTrip: math.MaxInt64}
}

func (f *responseFlow) push(queue int, response []byte) {
	f.queues[queue] = append(append(f.queues[queue], response...), '\n')
}

// next returns a chunk if one may be sent now. The queues take turns.
func (f *responseFlow) next(now time.Duration) (chunk protocol.ResponseChunk, ok bool) {
	queue := (f.lastQueue + 1) % len(f.queues)
	if len(f.queues[queue]) == 0 {
		queue = f.lastQueue
	}
	if len(f.requests) == 0 && now-f.grownAt > idleTargets*f.target {
		f.window = minResponseWindow
	}
	data, size := f.queues[queue], min(f.window/2, maxChunk)
	if len(data) == 0 || f.inFlight >= f.window && len(f.requests) > 0 {
		return chunk, false
	}
	n := min(len(data), size, max(f.window-f.inFlight, size/4))
	if f.lastQueue, f.queues[queue] = queue, data[n:]; n == len(data) {
		f.queues[queue] = nil
	}
	f.inFlight, f.unrequested = f.inFlight+n, f.unrequested+n
	chunk = protocol.ResponseChunk{Queue: queue, WantAck: f.unrequested >= size, Data: data[:n]}
	if chunk.WantAck {
		f.requests, f.unrequested = append(f.requests, ackRequest{f.unrequested, now}), 0
	}
	return chunk, true
}

// ack records an acknowledgment, and reports whether one was expected. The window doubles or halves with each round trip.
func (f *responseFlow) ack(now time.Duration) bool {
	if len(f.requests) == 0 {
		return false
	}
	r := f.requests[0]
	roundTrip := now - r.sentAt
	f.minRoundTrip = min(f.minRoundTrip, roundTrip)
	switch isDelayed := roundTrip-f.minRoundTrip > f.target; {
	case isDelayed && f.inFlight <= 2*minResponseWindow:
		f.minRoundTrip += max(min(roundTrip, f.maxBaseline)-f.minRoundTrip, 0) / 4 // so little data causes no delay: the path may be longer now
		fallthrough
	case isDelayed:
		f.window = max(f.window-r.bytes/2, minResponseWindow)
	case f.inFlight >= f.window:
		f.window, f.grownAt = min(f.window+r.bytes, maxResponseWindow), now
	}
	f.requests, f.inFlight = f.requests[1:], f.inFlight-r.bytes
	return true
}
