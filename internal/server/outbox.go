package server

import (
	"cmp"
	"encoding/json"
	"math"
	"unsafe"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// An outgoing is a frame, or notices that share one with others.
type outgoing struct {
	frame   []byte
	notices []byte // so many, encoded
	count   int
	told    []wire.Notice // the same for a client in this process, not encoded
	notice  *wire.Notice
	held    *locktype.HeldError // in the notice's detail
	last    error               // why the link ends after the frame, or nil
}

// maxSpare is the longest room that a link keeps for what it says next.
const maxSpare = 1 << 14

// put queues a frame for the client.
func (s *served) put(frame []byte) {
	s.srv.Mu.Lock()
	defer s.srv.Mu.Unlock()
	s.putLocked(outgoing{frame: frame})
}

// tellLocked queues a notice for the client, which keeps nothing of it. Env.Mu is held.
func (s *served) tellLocked(x *wire.Notice) {
	last := len(s.out) - 1
	if last < 0 || s.out[last].count == 0 || s.ctx.Err() != nil || s.size > maxWaiting {
		o := outgoing{count: 1}
		if s.near {
			o.told = append(s.spare.told[:0], *x)
		} else {
			o.notices = wire.AppendNotice(s.spare.notices[:0], x)
		}
		s.spare = outgoing{}
		s.putLocked(o)
		return
	}
	o := &s.out[last]
	if o.count++; s.near { // it hears this at once
		o.told = append(o.told, *x)
		return
	}
	before := len(o.notices)
	o.notices = wire.AppendNotice(o.notices, x)
	s.size += len(o.notices) - before
}

// putLocked queues something for the client. Env.Mu is held.
func (s *served) putLocked(o outgoing) {
	if s.size > maxWaiting {
		s.end(errSlow)
	}
	if s.ctx.Err() != nil { // what was not decided because of that is not denied
		s.out = nil // an entry is told whole or not at all: what the client misses of it, it takes for left out
		return
	}
	if len(o.frame) == 0 || o.frame[0] != protocol.FrameSnapshot {
		s.size += int(unsafe.Sizeof(o)) + len(o.frame) + len(o.notices)
	}
	if o.held != nil {
		s.size += len(o.held.Holders) * int(unsafe.Sizeof(locktype.Holder{}))
	}
	if s.out = append(s.out, o); !s.writing {
		s.writing = true
		s.work.Go(s.write)
	}
}

// write sends what is queued, until there is no more. A link that says nothing has no goroutine for it.
func (s *served) write() { s.writeFor(math.MaxInt) }

// writeFor is write for a goroutine that has other things to do.
func (s *served) writeFor(rounds int) {
	var out []outgoing
	for range rounds {
		s.srv.Mu.Lock()
		s.reuseLocked(out)
		out = s.out
		s.out, s.size, s.writing = s.sent[:0], 0, len(out) > 0
		s.sent = nil
		s.srv.Mu.Unlock()
		if len(out) == 0 {
			return
		}
		if err := s.send(out); err != nil {
			s.end(err)
			return
		}
	}
	s.srv.Mu.Lock()
	defer s.srv.Mu.Unlock()
	s.reuseLocked(out)
	if s.ctx.Err() == nil {
		s.work.Go(s.write)
	}
}

// reuseLocked keeps the room of what was sent for what is said next. Env.Mu is held.
func (s *served) reuseLocked(sent []outgoing) {
	if len(sent) == 1 && cap(sent[0].notices) <= maxSpare && cap(sent[0].told) <= maxSpare/64 { // as nearly always
		s.spare = outgoing{notices: sent[0].notices, told: sent[0].told}
		clear(s.spare.told)
	}
	if clear(sent); cap(sent) <= maxSpare {
		s.sent = sent
	}
}

// send sends notices that follow each other in one frame: a client needs all of an entry at once.
func (s *served) send(out []outgoing) error {
	var near protocol.InProcessClient
	if s.near { // and hears directly, unless its link has just begun
		near, _ = link.Near(s.stream).(protocol.InProcessClient)
	}
	body, count, told := s.body[:0], 0, []wire.Notice(nil)
	defer func() { s.body = body[:0] }()
	flush := func() error {
		if count == 0 {
			return nil
		}
		if near != nil {
			near.ApplyNotices(told)
			count = 0
			return nil
		}
		frame := append(wire.AppendNoticeCount(append(make([]byte, 0, len(body)+8), protocol.FrameNotices), count), body...)
		body, count = body[:0], 0
		return s.transmit(frame)
	}
	for i := range out {
		o := &out[i]
		if o.notice != nil {
			detail, _ := json.Marshal(o.held) // it has nothing that could fail
			o.notice.Detail = string(detail)
			o.told, o.count = []wire.Notice{*o.notice}, 1
		}
		switch {
		case o.count == 0:
			if err := flush(); err != nil {
				return err
			}
			if err := cmp.Or(s.transmit(o.frame), o.last); err != nil {
				return err
			}
		case near != nil && count == 0:
			told, count = o.told, o.count
		case near != nil:
			told, count = append(told, o.told...), count+o.count
		default:
			for i := range o.told {
				body = wire.AppendNotice(body, &o.told[i])
			}
			body, count = append(body, o.notices...), count+o.count
		}
	}
	return flush()
}
