package remote

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// minProgress is the number of body bytes that must arrive within each read timeout. A slow connection can send a
// request of any size, but a trickle of bytes cannot keep a request open.
const minProgress = 4 << 10

// A requestBody wraps the body of an HTTP request. Reads fail if the sender stalls or if the handler's memory limit is
// reached. It manages the read deadline of the request.
type requestBody struct {
	io.ReadCloser
	control *http.ResponseController
	timeout time.Duration // time allowed for each minProgress bytes

	mu       sync.Mutex       // guards the fields below: a reverse proxy's goroutine may call Read during or after finish
	memory   reservation      // this request's share of the handler's memory limit
	progress int              // bytes read since the deadline was last set
	scanner  *envelopeScanner // finds message boundaries; nil unless the caller may pause between messages
	idle     bool             // no read deadline is set
	finished bool             // finish has been called
}

// limitBody returns a copy of r whose body is a requestBody. The handler must call finish before it returns.
//
// The deadline also covers a body that the handler leaves unread, which net/http drains. If a middleware's ResponseWriter
// has no Unwrap method, only the server's own ReadTimeout applies.
func limitBody(w http.ResponseWriter, r *http.Request, memory *memoryLimit) (_ *http.Request, finish func()) {
	// A Content-Length of 0 ends the body only in HTTP/1. An HTTP/2 stream may stay open regardless.
	if r.Body == nil || r.ProtoMajor == 1 && r.ContentLength == 0 {
		return r, func() {}
	}
	b := &requestBody{ReadCloser: r.Body, control: http.NewResponseController(w), timeout: defaultTimeout, memory: reservation{shared: memory}}
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.ReadTimeout > 0 {
		b.timeout = s.ReadTimeout
	}
	if r.ProtoMajor > 1 && isGRPCReflection(r.URL.Path) { // its requests are a stream, whose sender may pause between messages
		b.scanner = new(envelopeScanner)
	}
	idle := b.scanner != nil // the caller may also pause before its first message
	b.setDeadline(idle)
	limited := *r
	limited.Body = b
	return &limited, b.finish
}

// setDeadline restarts the read timeout, or clears the deadline if idle is set.
func (b *requestBody) setDeadline(idle bool) {
	var deadline time.Time
	if !idle {
		deadline = time.Now().Add(b.timeout)
	}
	b.idle, b.progress = idle, 0
	_ = b.control.SetReadDeadline(deadline)
}

func (b *requestBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.finished { // the ResponseWriter may no longer be used
		return n, err
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, newConnectError(connect.CodeDeadlineExceeded, quorumlockv1.Failure_REASON_UNSPECIFIED,
			fmt.Errorf("the request body stalled after %d bytes: the rest, or another %d bytes, must arrive within %v", b.memory.size, minProgress, b.timeout))
	}
	if err := b.memory.grow(n); err != nil {
		return 0, err
	}
	b.progress += n
	idle := err == io.EOF || b.scanner != nil && b.scanner.scan(p[:n])
	if idle != b.idle || !idle && b.progress >= minProgress {
		b.setDeadline(idle)
	}
	return n, err
}

// finish releases the reserved memory, and stops Read from using the ResponseWriter.
func (b *requestBody) finish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.finished = true
	b.memory.release()
}

// An envelopeScanner finds the message boundaries in a stream of length-prefixed messages.
type envelopeScanner struct {
	head []byte // partial header of the next envelope
	left int64  // bytes remaining in the current message
}

// scan consumes the next bytes of the stream, and reports whether they end on a message boundary.
func (s *envelopeScanner) scan(p []byte) bool {
	for len(p) > 0 {
		if s.left > 0 {
			n := min(s.left, int64(len(p)))
			s.left, p = s.left-n, p[n:]
		} else if s.head, p = append(s.head, p[0]), p[1:]; len(s.head) == envelopeHeaderLen {
			s.left, s.head = int64(binary.BigEndian.Uint32(s.head[1:])), s.head[:0]
		}
	}
	return s.left == 0 && len(s.head) == 0
}
