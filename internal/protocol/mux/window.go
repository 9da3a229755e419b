package mux

// pingBytes is after how many bytes the dialling end asks for an acknowledgement.
const pingBytes = maxUnanswered / 4

// ping closes a stream that never exists. Every version acknowledges that, and does nothing else.
var ping = record{kind: recordClose}

// A window counts the bytes that the accepting end may not have read yet. Hearing from it proves nothing, since it may be far
// behind. But it acknowledges each open and close, in order.
type window struct {
	queued, acked uint64
	asked         uint64   // queued, as of the last open or close
	pending       []uint64 // the same for each that has no acknowledgement yet
}

// count counts a record, and reports whether a ping is due.
func (w *window) count(r record) (pingDue bool) {
	w.queued += uint64(len(r.payload)) + 4
	if r.kind == recordOpen || r.kind == recordClose {
		w.asked, w.pending = w.queued, append(w.pending, w.queued)
	}
	return w.queued-w.asked >= pingBytes
}

func (w *window) ack() {
	if len(w.pending) > 0 {
		w.acked, w.pending = w.pending[0], w.pending[1:]
	}
}

func (w *window) unacked() uint64 { return w.queued - w.acked }
