package remote

import (
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quorumlock/quorumlock/remote/quorumlockv1"
)

// A watchRelay is the response body of a proxied Watch (a stream of lock events), and survives the failure of its
// replica. It forwards only whole messages, so it can continue with the stream of another replica. It inserts
// KIND_MISSED between the two streams to tell the caller that events were missed and a new snapshot of the locks
// follows.
type watchRelay struct {
	call   *proxyCall
	source *attempt       // attempt whose stream is being forwarded; nil once the stream has ended
	out    *http.Response // response returned to the caller
	unread []byte         // bytes that Read has yet to return
}

// newWatchRelay returns a response whose body relays the stream of source, starting with its first message.
func newWatchRelay(c *proxyCall, source *attempt) *http.Response {
	// With an unknown length, httputil.ReverseProxy flushes after each write.
	out := &http.Response{StatusCode: http.StatusOK, Header: source.resp.Header.Clone(), ContentLength: -1}
	out.Header.Del("Content-Length")
	out.Body = io.NopCloser(&watchRelay{call: c, source: source, out: out, unread: source.firstMessage})
	return out
}

func (w *watchRelay) Read(b []byte) (int, error) {
	for len(w.unread) == 0 {
		if w.source == nil {
			return 0, io.EOF
		}
		w.unread = w.next()
	}
	n := copy(b, w.unread)
	w.unread = w.unread[n:]
	return n, nil
}

// next returns the next bytes to send to the caller. The result may be empty at the end of the stream.
func (w *watchRelay) next() []byte {
	resp := w.source.resp
	e, err := readEnvelope(resp.Body)
	if err == nil && !e.isEndOfStream() {
		return e
	}
	ended := err == nil || err == io.EOF && resp.Trailer.Get("Grpc-Status") != ""
	_ = resp.Body.Close()
	if ended && !isUnavailableResponse(resp, e) {
		w.source, w.out.Trailer = nil, resp.Trailer
		return e
	}
	return w.failOver()
}

// failOver resumes the watch on another replica, or ends the stream with UNAVAILABLE. It returns the next bytes to send
// to the caller.
func (w *watchRelay) failOver() []byte {
	ctx, contentType := w.call.request.Context(), w.out.Header.Get("Content-Type")
	if w.source.cancel(nil); ctx.Err() == nil {
		w.call.pool.markFailing(w.source.upstream)
	}
	w.source = nil
	select {
	case <-time.After(retryDelay): // avoids a busy loop if every stream fails after its first message
		if a, err := w.call.send(); err == nil && a.firstMessage != nil {
			w.source = a
			return append(missedMessage(contentType), a.firstMessage...)
		}
	case <-ctx.Done():
	}
	end, trailer := unavailableEndOfStream(contentType, "the replica of this watch failed, and no other one took it over")
	w.out.Trailer = trailer
	return end
}

// missedMessage returns a KIND_MISSED message in the encoding of a stream with the given content type.
func missedMessage(contentType string) envelope {
	marshal := proto.Marshal
	if strings.Contains(contentType, "+json") {
		var codec jsonCodec
		marshal = func(m proto.Message) ([]byte, error) { return codec.Marshal(m) }
	}
	message, _ := marshal(&quorumlockv1.WatchResponse{Kind: quorumlockv1.WatchResponse_KIND_MISSED}) // cannot fail for this message
	return newEnvelope(0 /* flags */, message)
}
