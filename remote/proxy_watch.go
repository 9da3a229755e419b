package remote

import (
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// A watchRelay is the body of a Watch that outlives its replica. It passes on whole messages only, so it can go on
// with those of another replica. KIND_MISSED between the two tells the caller that a new snapshot follows.
type watchRelay struct {
	call   *proxyCall
	from   *attempt       // nil after the end
	out    *http.Response // what the caller gets
	unread []byte
}

func newWatchRelay(c *proxyCall, from *attempt) *http.Response {
	out := &http.Response{StatusCode: http.StatusOK, Header: from.answer.Header.Clone(), ContentLength: -1} // which is flushed at once
	out.Header.Del("Content-Length")
	out.Body = io.NopCloser(&watchRelay{call: c, from: from, out: out, unread: from.first})
	return out
}

func (w *watchRelay) Read(b []byte) (int, error) {
	for len(w.unread) == 0 {
		if w.from == nil {
			return 0, io.EOF
		}
		w.unread = w.next()
	}
	n := copy(b, w.unread)
	w.unread = w.unread[n:]
	return n, nil
}

// next returns what the caller is sent next, which may be nothing at the end.
func (w *watchRelay) next() []byte {
	answer := w.from.answer
	e, err := readEnvelope(answer.Body)
	if err == nil && !e.last() {
		return e
	}
	ended := err == nil || err == io.EOF && answer.Trailer.Get("Grpc-Status") != ""
	_ = answer.Body.Close()
	if ended && !unavailable(answer, e) {
		w.from, w.out.Trailer = nil, answer.Trailer
		return e
	}
	return w.move()
}

// move goes on at another replica, or ends the stream.
func (w *watchRelay) move() []byte {
	ctx, contentType := w.call.request.Context(), w.out.Header.Get("Content-Type")
	if w.from.cancel(nil); ctx.Err() == nil {
		w.call.pool.demote(w.from.to)
	}
	w.from = nil
	select {
	case <-time.After(retryPause): // or a stream that fails after each first message would spin
		if a, err := w.call.send(); err == nil && a.first != nil {
			w.from = a
			return append(missed(contentType), a.first...)
		}
	case <-ctx.Done():
	}
	end, trailer := endUnavailable(contentType, "the replica of this watch failed, and no other one took it over")
	w.out.Trailer = trailer
	return end
}

// missed returns the message KIND_MISSED in the codec of a stream.
func missed(contentType string) envelope {
	marshal := proto.Marshal
	if strings.Contains(contentType, "+json") {
		var codec jsonCodec
		marshal = func(m proto.Message) ([]byte, error) { return codec.Marshal(m) }
	}
	message, _ := marshal(&quorumlockv1.WatchResponse{Kind: quorumlockv1.WatchResponse_KIND_MISSED}) // it has nothing that could fail
	return newEnvelope(0, message)
}
