package wire

import (
	"slices"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Notice is the wire form of a state machine effect, such as a grant, that a replica sends to the client concerned.
// The fields mirror lockfsm.Effect, and the values of lockfsm.Kind and lockfsm.Cause are part of this format.
type Notice struct {
	Group         uint64        // index of the Raft group
	Kind          uint8         // what happened: a lockfsm.Kind
	Cause         uint8         // why: a lockfsm.Cause, or 0 for success
	Session       sessions.ID   // the session or process concerned
	RequestSeq    uint64        // number of the lock request or call
	N             uint64        // a number whose meaning depends on Kind, such as a batch or renewal number
	Token         fencing.Token // fencing token of the hold
	Name          string        // lock name
	Note          string        // for an administrative command, such as a revocation: the operator and the reason, separated by a zero byte
	PermitIndexes []uint32      // Granted: indexes of the semaphore permits
	Detail        string        // Refused, Queued: why the lock is not available, as a HeldError in JSON
}

// maxDetail bounds the length of Notice.Detail, which may list the holders of a lock.
const maxDetail = 1 << 24

// AppendNotices appends the encoding of a list of notices to b.
func AppendNotices(b []byte, notices []Notice) []byte {
	b = AppendNoticeCount(b, len(notices))
	for i := range notices {
		b = AppendNotice(b, &notices[i])
	}
	return b
}

// AppendNoticeCount appends the header of a list with the given number of notices.
func AppendNoticeCount(b []byte, notices int) []byte {
	writer{&b}.array(notices)
	return b
}

// noticeFields is the number of array elements in an encoded Notice. The session ID takes three.
const noticeFields = 13

// AppendNotice appends one list element.
func AppendNotice(b []byte, n *Notice) []byte {
	w := writer{&b}
	w.array(noticeFields)
	w.uint(n.Group)
	w.uint(uint64(n.Kind))
	w.uint(uint64(n.Cause))
	w.session(n.Session)
	w.uint(n.RequestSeq)
	w.uint(n.N)
	w.uint(uint64(n.Token))
	w.string(n.Name)
	w.string(n.Note)
	w.array(len(n.PermitIndexes))
	for _, index := range n.PermitIndexes {
		w.uint(uint64(index))
	}
	w.string(n.Detail)
	return b
}

// DecodeNotices decodes the output of AppendNotices. The strings in the result alias b.
func DecodeNotices(b []byte) ([]Notice, error) { return DecodeNoticesInto([]Notice{}, b) }

// DecodeNoticesInto is like DecodeNotices but reuses the capacity of notices.
func DecodeNoticesInto(notices []Notice, b []byte) ([]Notice, error) {
	r := reader{buf: b}
	n := r.arrayLen(len(b), "notices")
	notices = slices.Grow(notices[:0], n)[:n]
	clear(notices)
	for i := range notices {
		n := &notices[i]
		r.array(noticeFields, "notice")
		n.Group, n.Kind, n.Cause = r.uint(), r.uint8(), r.uint8()
		n.Session = r.session()
		n.RequestSeq, n.N, n.Token = r.uint(), r.uint(), fencing.Token(r.uint())
		n.Name, n.Note = r.text(MaxName, "name"), r.text(MaxOwner+MaxReason+1, "note")
		for range r.arrayLen(MaxPermits, "permit indexes") {
			n.PermitIndexes = append(n.PermitIndexes, r.uint32())
		}
		n.Detail = r.text(maxDetail, "detail")
		if r.err != nil {
			return nil, r.err
		}
	}
	if r.err == nil && r.remaining() > 0 {
		r.fail("%d bytes after the notices", r.remaining())
	}
	return notices, r.err
}
