package mux

// pingBytes is the number of bytes after which the dialing end requests an acknowledgment. It is well below
// maxInlineWriteBytes, the amount of unacknowledged data at which the socket buffer may be full. So an acknowledgment
// usually arrives before that limit is reached. Beyond the limit, a sender no longer writes inline (in its own
// goroutine), but leaves the write to a background goroutine.
const pingBytes = maxInlineWriteBytes / 4

// ping is a close record for stream 0, which never exists. A peer of any version acknowledges it and otherwise ignores
// it.
var ping = record{kind: recordClose}

// A window counts the bytes that the accepting end may not have read yet. Receiving data from that end proves nothing,
// because its reader may be far behind. The window advances on acknowledgments instead, which the accepting end sends
// in order for each open and close record.
type window struct {
	queued, acked  uint64   // total bytes queued and acknowledged
	lastAckRequest uint64   // value of queued at the latest open or close
	pending        []uint64 // value of queued at each unacknowledged open or close
}

// add counts a queued record and reports whether a ping is due.
func (w *window) add(r record) (pingDue bool) {
	w.queued += uint64(r.approxSize())
	if r.kind == recordOpen || r.kind == recordClose {
		w.lastAckRequest, w.pending = w.queued, append(w.pending, w.queued)
	}
	return w.queued-w.lastAckRequest >= pingBytes
}

func (w *window) ack() {
	if len(w.pending) > 0 {
		w.acked, w.pending = w.pending[0], w.pending[1:]
	}
}

func (w *window) unacked() uint64 { return w.queued - w.acked }
