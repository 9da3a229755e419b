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

// lastWordsTimeout is how long a handler can still use its connection after the term has ended. Without a limit, a slow
// client could keep the handler from returning, and so keep the lock from moving.
const lastWordsTimeout = time.Second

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
	isStream := isUpgrade || strings.HasPrefix(r.Header.Get("Accept"), "text/event-stream")
	term, isAdmitted := gate.Enter(isStream).(*election.Term)
	if !isAdmitted {
		return false
	}
	defer gate.Leave(isStream)
	ctx, cancel := term.Context(r.Context())
	defer cancel()
	defer cutAfterTerm(ctx, w, term)()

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
		w = &upgrader{ResponseWriter: w, term: term}
	}
	next.ServeHTTP(w, in)
	return true
}

// cutAfterTerm makes the reads and writes of a handler fail once it has outlasted its term by lastWordsTimeout. ctx must end
// with the term. The handler's goroutine must call finish when it returns.
func cutAfterTerm(ctx context.Context, w http.ResponseWriter, term *election.Term) (finish func()) {
	returned := make(chan struct{})
	wasCut := make(chan bool, 1)
	stop := context.AfterFunc(ctx, func() {
		defer close(wasCut)
		if outlasts(term, returned) {
			conn := http.NewResponseController(w)
			_ = conn.SetReadDeadline(time.Now()) // if the writer has no deadlines, the term reports a stuck function
			wasCut <- conn.SetWriteDeadline(time.Now()) == nil
		}
	})
	return func() {
		if stop() {
			return
		}
		close(returned)
		if <-wasCut {
			panic(http.ErrAbortHandler) // the server must not use the connection for another request
		}
	}
}

// outlasts waits until lastWordsTimeout after the term's end. It reports false as soon as finished is closed.
func outlasts(term *election.Term, finished <-chan struct{}) bool {
	select {
	case <-term.Done():
	case <-finished:
		return false
	}
	select {
	case <-time.After(lastWordsTimeout):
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
