package forward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// ErrNotServing is the error of a forwarded call that a replica has not begun, so that another may get it.
var ErrNotServing = errors.New("its replica is not serving")

// A serviceHello opens a stream for calls of the lock service. It is sent as a forwarded call.
type serviceHello struct {
	Method  string `json:"method"`
	Cluster string `json:"cluster"` // ID of the cluster that the sender follows
}

const methodServiceStream = "lock_service_stream"

// A serviceFrame is a request, its cancellation, or its response. Different releases exchange it.
type serviceFrame struct {
	ID      uint64          `json:"id"`
	Body    json.RawMessage `json:"body,omitempty"` // absent in a cancellation and with Error
	Error   string          `json:"error,omitempty"`
	Refused bool            `json:"refused,omitempty"` // see ErrNotServing
}

// A serviceStream carries concurrent calls to one voter. It needs no timeout, since it closes when the voter falls silent.
type serviceStream struct {
	*peer.Stream
	address string
	closed  chan struct{}

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]chan serviceFrame
}

// openServiceStream returns a stream once the instance at address has confirmed that it serves the cluster.
func (e *Endpoint) openServiceStream(ctx context.Context, address, clusterID string) (*serviceStream, error) {
	s, err := e.Router.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	hello, _ := json.Marshal(serviceHello{methodServiceStream, clusterID}) // cannot fail for this type
	if err := sendCall(ctx, s, hello, io.Discard); err != nil {
		s.Close()
		return nil, ErrNotServing
	}
	return &serviceStream{Stream: s, address: address, closed: make(chan struct{}), pending: make(map[uint64]chan serviceFrame)}, nil
}

// readResponses hands each response to its call, until the stream or ctx ends.
func (s *serviceStream) readResponses(ctx context.Context) error {
	defer close(s.closed)
	defer s.Close()
	defer context.AfterFunc(ctx, s.Close)()
	for {
		f, err := exchange.Receive[serviceFrame](s.Stream, peer.MaxPayload) // a response grows with the number of lost holds
		if err != nil {
			return err
		}
		if response := s.takePending(f.ID); response != nil {
			response <- f
		}
	}
}

func (s *serviceStream) takePending(id uint64) chan serviceFrame {
	s.mu.Lock()
	defer s.mu.Unlock()
	response := s.pending[id]
	delete(s.pending, id)
	return response
}

// call sends a request once, and cancels it at the voter when ctx ends.
func (s *serviceStream) call(ctx context.Context, request json.RawMessage) (json.RawMessage, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	response := make(chan serviceFrame, 1)
	s.mu.Lock()
	s.lastID++
	id := s.lastID
	s.pending[id] = response
	s.mu.Unlock()
	defer s.takePending(id)
	sendOrClose(s.Stream, serviceFrame{ID: id, Body: request})
	select {
	case f := <-response:
		return f.result()
	case <-ctx.Done():
		sendOrClose(s.Stream, serviceFrame{ID: id})
		return nil, ctx.Err()
	case <-s.closed:
		if len(response) > 0 {
			return (<-response).result()
		}
		return nil, errors.New("the connection has ended")
	}
}

func (f serviceFrame) result() (json.RawMessage, error) {
	switch {
	case f.Refused:
		return nil, fmt.Errorf("%w: %s", ErrNotServing, printable.Escape(f.Error))
	case f.Body == nil:
		return nil, errors.New(printable.Escape(f.Error))
	}
	return f.Body, nil
}

func sendOrClose(s *peer.Stream, f serviceFrame) {
	if exchange.Send(s, f) != nil {
		s.Close()
	}
}
