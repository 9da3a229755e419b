package router

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
)

// maxCopy is the size of the largest body that can be sent a second time. That is needed if middleware reads the body in
// front of a receiver that then has no term, as middleware does that checks a webhook's signature.
const maxCopy = 1 << 20

var errBodyIsGone = errors.New("middleware or the key function has read the body, as ParseForm and FormValue do, and has not put it back")

// A requestBody is the body of a request that may need several attempts. The transport reads it in another goroutine.
type requestBody struct {
	source     io.ReadCloser
	length     int64 // -1 if it is unknown
	isExpected bool  // it cannot be empty

	mu         sync.Mutex
	isTouched  bool
	isComplete bool
	count      int64
	copied     []*buffer // has all bytes so far, unless they exceed maxCopy
	err        error     // of the source
	isClosed   bool
}

func newRequestBody(r *http.Request) *requestBody {
	b := &requestBody{source: r.Body, length: r.ContentLength, isExpected: r.ContentLength > 0 || len(r.PostForm) > 0 || r.MultipartForm != nil}
	if b.source == nil || b.source == http.NoBody {
		b.source, b.isComplete = http.NoBody, true
	}
	return b
}

// touch records that an attempt reads the body.
func (b *requestBody) touch() (isComplete bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isTouched = true
	return b.isComplete
}

func (b *requestBody) Read(p []byte) (int, error) {
	if isComplete := b.touch(); isComplete {
		return 0, io.EOF
	}
	n, err := b.source.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	if max(b.count+int64(n), b.length) <= maxCopy && !b.isClosed {
		b.keep(p[:n])
	} else {
		b.dropCopy()
	}
	b.count += int64(n)
	if err == io.EOF && b.count == 0 && b.isExpected {
		err = errBodyIsGone
	}
	if err != io.EOF {
		b.err = err
	}
	b.isComplete = err == io.EOF || b.length > 0 && b.count == b.length
	return n, err
}

// keep adds bytes to the copy. The copy is rarely needed, so it should cost no allocation.
func (b *requestBody) keep(p []byte) {
	for offset := int(b.count) % len(buffer{}); len(p) > 0; offset = 0 {
		if offset == 0 {
			b.copied = append(b.copied, (*buffer)(buffers.Get()))
		}
		p = p[copy(b.copied[len(b.copied)-1][offset:], p):]
	}
}

func (b *requestBody) dropCopy() {
	for _, chunk := range b.copied {
		buffers.Put(chunk[:])
	}
	b.copied = nil
}

// reader returns the whole body. It must be called only while canSendAgain.
func (b *requestBody) reader() (r io.Reader, isCopy bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.isTouched {
		return b, false
	}
	var whole []byte // the transport may read it after the chunks have gone back to the pool
	for _, chunk := range b.copied {
		whole = append(whole, chunk[:]...)
	}
	return bytes.NewReader(whole[:b.count]), true
}

// restore returns r with its whole body. It must be called only while canSendAgain.
func (b *requestBody) restore(r *http.Request) *http.Request {
	if body, isCopy := b.reader(); isCopy {
		r = new(*r)
		r.Body = io.NopCloser(body)
	}
	return r
}

func (b *requestBody) canSendAgain() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.isTouched || b.isComplete && b.count <= maxCopy
}

func (b *requestBody) failure() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.err
}

func (b *requestBody) isPartlyRead() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.isTouched && !b.isComplete
}

// close frees the copy. It also keeps the transport from reading after the handler has returned, which net/http forbids.
func (b *requestBody) close() {
	if b.isPartlyRead() {
		_ = b.source.Close()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.isClosed = true
	b.dropCopy()
}

// A heldBody is the body of one attempt. It yields nothing, not even its end, until the receiver has asked for it.
type heldBody struct {
	body   *requestBody
	reader io.Reader
	state  atomic.Int32
}

// The states of a heldBody.
const (
	held = iota
	allowed
	sent // the transport has begun to read it
	withdrawn
)

var errWithheld = errors.New("the process has not asked for the body")

func (b *requestBody) hold() *heldBody {
	reader, _ := b.reader()
	return &heldBody{body: b, reader: reader}
}

func (b *heldBody) allow() { b.state.CompareAndSwap(held, allowed) }

func (b *heldBody) Read(p []byte) (int, error) {
	if b.state.CompareAndSwap(allowed, sent); b.state.Load() != sent {
		return 0, errWithheld
	}
	return b.reader.Read(p)
}

// Close leaves the source open for the next attempt.
func (b *heldBody) Close() error { return nil }

// withdraw makes sure that the body is not sent from now on, unless that has begun. It reports whether it has not.
func (b *heldBody) withdraw() (isUnsent bool) {
	b.state.CompareAndSwap(held, withdrawn)
	b.state.CompareAndSwap(allowed, withdrawn)
	if b.state.Load() == withdrawn {
		return true
	}
	b.body.touch() // the transport may be just about to read
	return false
}

// awaitBody waits until the first byte or the end of the body has arrived. The sender then no longer repeats the request.
func awaitBody(r *http.Request) error {
	first := make([]byte, 1)
	switch _, err := io.ReadFull(r.Body, first); err {
	case nil:
		r.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(first), r.Body), r.Body}
		return nil
	case io.EOF:
		r.Body, r.ContentLength, r.TransferEncoding = http.NoBody, 0, nil
		return nil
	default:
		return err
	}
}
