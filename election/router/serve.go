package router

import (
	"bufio"
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
	"github.com/quorumlock/quorumlock/internal/routing"
)

// hiddenHeaders are kept from the handler. Its token comes only from the term.
var hiddenHeaders = []string{forwardedHeader, "Expect", httpfence.TokenHeader, httpfence.ResourceHeader}

type termKey struct{}

// Term returns the term in which a request is handled, given the request's context. The context also has the term's
// token for httpfence.FromContext.
//
// Term panics for a request that has not passed a router, so that no handler works without a lock.
func Term(ctx context.Context) *election.Term {
	term, ok := ctx.Value(termKey{}).(*election.Term)
	if !ok {
		panic("router: Term needs the context of a request that has passed ByKey or ToLeader")
	}
	return term
}

// serveInTerm passes a request to the handler if the gate admits it. It reports whether it has answered the request.
func (h *handler) serveInTerm(w http.ResponseWriter, r *http.Request, gate *routing.Gate) bool {
	upgrade := r.Header.Get("Upgrade")
	isUpgrade := upgrade != "" && upgrade != "h2c" // some clients offer that with each ordinary request
	var wasCut bool
	request := &routing.Request{
		IsStream: isUpgrade || wantsEvents(r),
		Cut: func(isLastResort bool) {
			err := routing.Cut(w, r, isLastResort)
			if wasCut = wasCut || err == nil; !wasCut && isLastResort {
				h.warn("a request has outlasted its term, and keeps the lock from moving. To end its connection, the router needs "+
					"an Unwrap method on each middleware's ResponseWriter", gate.Name(), err)
			}
		},
	}
	admitted, ctx := gate.Enter(r.Context(), request)
	if admitted == nil {
		return false
	}
	defer func() {
		if gate.Leave(request); wasCut {
			panic(http.ErrAbortHandler) // the server must not use the connection for another request
		}
	}()

	term := admitted.(*election.Term)
	in := r.WithContext(httpfence.NewContext(context.WithValue(ctx, termKey{}, term), term.Name(), term.Token()))
	if isForwarded(r) || len(r.Header["Expect"]) > 0 {
		err := awaitBody(in)
		switch {
		case term.Err() != nil && isForwarded(r):
			refuse(w, r)
			return true
		case term.Err() != nil:
			answerUnavailable(w, notTaken, 0)
			return true
		case err != nil:
			http.Error(w, "router: cannot read the body", http.StatusBadRequest)
			return true
		}
	}
	if slices.ContainsFunc(hiddenHeaders, func(name string) bool { return len(in.Header[name]) > 0 }) {
		in.Header = maps.Clone(in.Header)
		for _, name := range hiddenHeaders {
			delete(in.Header, name)
		}
	}
	if isUpgrade {
		h.next.ServeHTTP(&upgrader{ResponseWriter: w, term: term}, in)
	} else {
		h.next.ServeHTTP(w, in)
	}
	return true
}

// outlasts waits until routing.LastWordsTimeout after the term's end. It reports false as soon as finished is closed.
func outlasts(term *election.Term, finished <-chan struct{}) bool {
	select {
	case <-term.Done():
	case <-finished:
		return false
	}
	select {
	case <-time.After(routing.LastWordsTimeout):
		return true
	case <-finished:
		return false
	}
}

// An upgrader closes the connection that a handler has taken over, such as a WebSocket, soon after the term's end. Such a
// handler often ignores its context, and would otherwise go on talking for a key that has moved.
type upgrader struct {
	http.ResponseWriter
	term *election.Term
}

// Unwrap serves http.ResponseController.
func (u *upgrader) Unwrap() http.ResponseWriter { return u.ResponseWriter }

// Flush implements http.Flusher.
func (u *upgrader) Flush() { _ = http.NewResponseController(u.ResponseWriter).Flush() }

// Hijack implements http.Hijacker.
func (u *upgrader) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := http.NewResponseController(u.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	open, markClosed := context.WithCancel(context.Background())
	go func() {
		if outlasts(u.term, open.Done()) {
			_ = conn.Close()
		}
	}()
	return &upgradedConn{Conn: conn, markClosed: markClosed}, buffered, nil
}

type upgradedConn struct {
	net.Conn
	markClosed func()
}

func (c *upgradedConn) Close() error {
	c.markClosed()
	return c.Conn.Close()
}
