package simtest

import (
	"context"
	"errors"
	"sync"

	"github.com/quorumlock/quorumlock/internal/link"
)

// socketBuffer is how many bytes a link takes that its peer does not read.
const socketBuffer = 32 << 10

// A Backpressure makes a client's writes block as those to a socket do, once the peer has stopped reading and the buffer is full.
// It only blocks writes: lab.Route holds back their delivery. The zero value is ready to use.
type Backpressure struct {
	mu      sync.Mutex
	resumed chan struct{} // nil while the peer reads
}

// Stall says whether the peers of all links have stopped reading.
func (b *Backpressure) Stall(stalled bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if stalled && b.resumed == nil {
		b.resumed = make(chan struct{})
	} else if !stalled && b.resumed != nil {
		close(b.resumed)
		b.resumed = nil
	}
}

// Wrap returns a dial whose links are subject to it.
func (b *Backpressure) Wrap(dial link.Dial) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		s, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		closed := make(chan struct{})
		return &buffered{Stream: s, of: b, closed: closed, close: sync.OnceFunc(func() { close(closed) })}, nil
	}
}

type buffered struct {
	link.Stream
	of     *Backpressure
	stall  chan struct{} // during which unread was counted
	unread int
	closed chan struct{}
	close  func()
}

func (s *buffered) Send(frame []byte) error {
	s.of.mu.Lock()
	resumed := s.of.resumed
	s.of.mu.Unlock()
	if resumed != s.stall { // the peer empties the buffer between two stalls
		s.stall, s.unread = resumed, 0
	}
	if s.unread += len(frame); resumed != nil && s.unread > socketBuffer {
		select {
		case <-resumed:
		case <-s.closed:
			return errors.New("simtest: link closed")
		}
	}
	return s.Stream.Send(frame)
}

func (s *buffered) Close() {
	s.close()
	s.Stream.Close()
}
