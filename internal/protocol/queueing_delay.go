package protocol

import (
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// The notice of an applied batch has no request number, so RequestSeq carries the servers' queueing delay: in
// microseconds, plus one. Earlier releases send 0, and ignore the field.

// SetQueueingDelay records a delay in the notice of an applied batch.
func SetQueueingDelay(n *wire.Notice, delay time.Duration) {
	n.RequestSeq = 1 + uint64(delay.Microseconds())
}

// QueueingDelay returns the delay that the notice of an applied batch reports.
func QueueingDelay(n *wire.Notice) (delay time.Duration, reported bool) {
	if lockfsm.Kind(n.Kind) != lockfsm.BatchApplied || n.RequestSeq == 0 {
		return 0, false
	}
	return time.Duration(min(n.RequestSeq-1, math.MaxInt32)) * time.Microsecond, true
}

// AddQueueingDelay returns a copy of a frame of notices whose reports include a relay's delay. It returns any other frame
// unchanged.
func AddQueueingDelay(frame []byte, relay time.Duration) []byte {
	if len(frame) == 0 || frame[0] != FrameNotices {
		return frame
	}
	var buf [4]wire.Notice
	notices, err := wire.DecodeNoticesInto(buf[:0], frame[1:])
	if err != nil {
		return frame
	}
	for i := range notices {
		if delay, reported := QueueingDelay(&notices[i]); reported {
			SetQueueingDelay(&notices[i], delay+relay)
		}
	}
	return wire.AppendNotices(append(make([]byte, 0, len(frame)+4), FrameNotices), notices)
}
