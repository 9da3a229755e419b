package main

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
)

// Up to release afb84e41, the dashboard reads on in a request for a hold before it has written the header. With Go 1.27,
// that read blocks the header. This file makes the read wait, so that those releases behave as with the Go of their time.

func init() {
	wrapDashboard = func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/hold") {
				flushed := make(chan struct{})
				r.Body = &pausingBody{ReadCloser: r.Body, flushed: flushed}
				w = flushWatcher{w, sync.OnceFunc(func() { close(flushed) })}
			}
			h.ServeHTTP(w, r)
		})
	}
}

// A pausingBody yields nothing after its first line, until the response has been flushed.
type pausingBody struct {
	io.ReadCloser
	flushed     <-chan struct{}
	hasReadLine bool
}

func (b *pausingBody) Read(p []byte) (int, error) {
	if b.hasReadLine {
		<-b.flushed
	}
	n, err := b.ReadCloser.Read(p)
	b.hasReadLine = b.hasReadLine || bytes.ContainsRune(p[:n], '\n')
	return n, err
}

// A flushWatcher calls onFlush after each flush.
type flushWatcher struct {
	http.ResponseWriter
	onFlush func()
}

func (w flushWatcher) FlushError() error {
	defer w.onFlush()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w flushWatcher) Unwrap() http.ResponseWriter { return w.ResponseWriter }
