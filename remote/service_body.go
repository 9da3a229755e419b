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

// minProgress is how many bytes of a body must arrive within each read timeout. A slow link can send a request of any size,
// but a few bytes now and then do not keep one open.
const minProgress = 4 << 10

// A requestBody fails if its caller stalls, or if the handler has no memory left for it. It owns the read deadline of its request.
type requestBody struct {
	io.ReadCloser
	control *http.ResponseController
	timeout time.Duration

	mu       sync.Mutex // the proxy may still read a stream when its handler returns
	memory   reservation
	progress int              // bytes since the deadline was set
	stream   *envelopeScanner // nil unless the caller may pause between messages
	idle     bool             // there is no deadline
	finished bool
}

// limitBody returns a copy of r with a requestBody. The handler must call finish before it returns.
//
// The deadline also covers a body that the handler leaves unread, which net/http drains. If a middleware's ResponseWriter
// has no Unwrap method, only the server's own ReadTimeout applies.
func limitBody(w http.ResponseWriter, r *http.Request, memory *memoryLimit) (_ *http.Request, finish func()) {
	if r.Body == nil || r.ProtoMajor == 1 && r.ContentLength == 0 { // an HTTP/2 stream may stay open whatever its length
		return r, func() {}
	}
	b := &requestBody{ReadCloser: r.Body, control: http.NewResponseController(w), timeout: defaultTimeout, memory: reservation{limit: memory}}
	if s, ok := r.Context().Value(http.ServerContextKey).(*http.Server); ok && s.ReadTimeout > 0 {
		b.timeout = s.ReadTimeout
	}
	if r.ProtoMajor > 1 && isReflection(r.URL.Path) {
		b.stream = new(envelopeScanner)
	}
	b.setDeadline(b.stream != nil)
	limited := *r
	limited.Body = b
	return &limited, b.finish
}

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
	if b.finished { // the ResponseWriter must not be used any more
		return n, err
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, fail(connect.CodeDeadlineExceeded, quorumlockv1.Failure_REASON_UNSPECIFIED,
			fmt.Errorf("the request body stalled after %d bytes: the rest, or another %d bytes, must arrive within %v", b.memory.size, minProgress, b.timeout))
	}
	if err := b.memory.grow(n); err != nil {
		return 0, err
	}
	b.progress += n
	idle := err == io.EOF || b.stream != nil && b.stream.scan(p[:n])
	if idle != b.idle || !idle && b.progress >= minProgress {
		b.setDeadline(idle)
	}
	return n, err
}

func (b *requestBody) finish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.finished = true
	b.memory.release()
}

// An envelopeScanner finds where the messages of a stream end.
type envelopeScanner struct {
	head []byte // of the next envelope, while it is incomplete
	left int64  // bytes of the current message
}

// scan takes the next bytes of the stream, and reports whether they end a message.
func (s *envelopeScanner) scan(p []byte) bool {
	for len(p) > 0 {
		if s.left > 0 {
			n := min(s.left, int64(len(p)))
			s.left, p = s.left-n, p[n:]
		} else if s.head, p = append(s.head, p[0]), p[1:]; len(s.head) == envelopeLen {
			s.left, s.head = int64(binary.BigEndian.Uint32(s.head[1:])), s.head[:0]
		}
	}
	return s.left == 0 && len(s.head) == 0
}
