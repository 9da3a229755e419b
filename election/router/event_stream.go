package router

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
)

// wantsEvents reports whether a request is that of an EventSource, which reconnects. A client that accepts other types first
// expects a response that ends.
func wantsEvents(r *http.Request) bool {
	return strings.HasPrefix(r.Header.Get("Accept"), "text/event-stream")
}

// shutdowns knows which servers are shutting down. The zero value is ready.
type shutdowns struct {
	contexts sync.Map // by *http.Server
}

// of returns a context that ends when the server of a request begins to shut down.
func (s *shutdowns) of(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}
	running, stop := context.WithCancel(context.Background())
	known, isKnown := s.contexts.LoadOrStore(server, running)
	if isKnown {
		stop()
	} else {
		server.RegisterOnShutdown(stop)
	}
	return known.(context.Context)
}

// An eventStream is a forwarded stream of server-sent events. It ends when this process's server shuts down, which would
// otherwise wait for it in vain.
type eventStream struct {
	io.ReadCloser
	running context.Context
	stop    func() bool
}

// newEventStream wraps the body of a response. cancel must interrupt a read of it.
func newEventStream(running context.Context, body io.ReadCloser, cancel func()) *eventStream {
	return &eventStream{ReadCloser: body, running: running, stop: context.AfterFunc(running, cancel)}
}

func (s *eventStream) Read(p []byte) (int, error) {
	n, err := s.ReadCloser.Read(p)
	if err != nil && s.running.Err() != nil {
		err = io.EOF // a client discards an event that is incomplete
	}
	return n, err
}

func (s *eventStream) Close() error {
	s.stop()
	return s.ReadCloser.Close()
}
