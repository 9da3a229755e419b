package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

// A hello may be acted on long after its client has given the attempt up: the network or Authorize can hold it back. This file keeps
// such a hello from ending what came after it.

var errAbandoned = errors.New("quorumlock: client has given this link up")

// helloPause is how long a replica waits for the end of a link that arrives right behind its hello.
const helloPause = 10 * time.Millisecond

// readAhead reads the frame after the hello, so that the link ends as soon as the client hangs up.
func (s *served) readAhead() {
	ahead := make(chan []byte, 1)
	s.ahead = ahead
	s.work.Go(func() {
		if frame, err := s.stream.Receive(); err != nil {
			s.end(err)
		} else {
			ahead <- frame
		}
	})
}

// receive returns the next frame of the client.
func (s *served) receive() ([]byte, error) {
	ahead := s.ahead
	if ahead == nil {
		return s.stream.Receive()
	}
	s.ahead = nil
	select {
	case frame := <-ahead:
		return frame, nil
	case <-s.ctx.Done():
		return nil, context.Cause(s.ctx)
	}
}

// confirm returns nil if the client still waits for its welcome. The caller has chosen the number of the incarnation before. An attempt
// that begins after this one was given up gets that number at least, so this one cannot follow it.
func (s *served) confirm() error {
	if s.hello.Attempt == 0 { // an older version cannot be asked
		s.srv.Sleep(helloPause, s.ctx.Done())
		return s.ctx.Err()
	}
	if err := s.stream.Send([]byte{protocol.FrameConfirm}); err != nil {
		return err
	}
	frame, err := s.receive()
	if err == nil && (len(frame) == 0 || frame[0] != protocol.FrameConfirm) {
		return fmt.Errorf("%w: no confirmation", protocol.ErrMalformed)
	}
	return err
}

// follows reports whether s is a later link of its client than other.
func (s *served) follows(other *served) bool {
	return cmp.Or(cmp.Compare(s.first/sessions.Numbers, other.first/sessions.Numbers), cmp.Compare(s.hello.Attempt, other.hello.Attempt)) > 0
}
