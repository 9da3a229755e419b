package router

import (
	"bufio"
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing/httpfence"
	"github.com/quorumlock/quorumlock/internal/routing"
)

// hiddenHeaders are kept from the handler. Its token comes only from the term.
var hiddenHeaders = []string{forwardedHeader, "Expect", httpfence.TokenHeader, httpfence.ResourceHeader}

type termKey struct{}

// Term returns the term in which a request is handled, given the request's context. It returns nil for a request that has not
// passed a router. The context also has the term's token for httpfence.FromContext.
func Term(ctx context.Context) *election.Term {
	term, _ := ctx.Value(termKey{}).(*election.Term)
	return term
}

// serveInTerm passes a request to next if the gate admits it. It reports whether it has answered the request.
func serveInTerm(w http.ResponseWriter, r *http.Request, gate *routing.Gate, next http.Handler) bool {
	isUpgrade := len(r.Header["Upgrade"]) > 0
	var wasCut bool
	request := &routing.Request{
		IsStream: isUpgrade || strings.HasPrefix(r.Header.Get("Accept"), "text/event-stream"),
		Cut:      func() { wasCut = cut(w) },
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
		next.ServeHTTP(&upgrader{ResponseWriter: w, term: term}, in)
	} else {
		next.ServeHTTP(w, in)
	}
	return true
}

// cut makes the reads and writes of a handler fail, and reports whether it could. If not, the term reports a stuck function.
func cut(w http.ResponseWriter) bool {
	conn := http.NewResponseController(w)
	return conn.SetReadDeadline(time.Now()) == nil && conn.SetWriteDeadline(time.Now()) == nil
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
