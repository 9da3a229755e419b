package dashboard

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

// A watchedBody knows whether a call of Read is waiting.
type watchedBody struct {
	io.ReadCloser
	isReading atomic.Bool
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.isReading.Store(true)
	defer b.isReading.Store(false)
	return b.ReadCloser.Read(p)
}

// A watchedWriter calls a function before each write.
type watchedWriter struct {
	http.ResponseWriter
	beforeWrite func()
}

func (w watchedWriter) Write(p []byte) (int, error) {
	w.beforeWrite()
	return w.ResponseWriter.Write(p)
}

func (w watchedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// With "Expect: 100-continue", net/http writes no header while a read of the body waits. The tool sends that
// expectation, and says nothing more until it has the header.
func TestHoldAnswersBeforeItReadsOn(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		dashboard := New(nodes[0], Options{Authorize: allowAll, MaxHolds: 1})
		server := serveInMemory(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body := &watchedBody{ReadCloser: r.Body}
			r.Body = body
			checkFirstWrite := sync.OnceFunc(func() {
				<-time.After(time.Millisecond) // simulated time passes only once all other goroutines wait
				assert.False(t, body.isReading.Load(), "a read would hold the header back")
			})
			dashboard.ServeHTTP(watchedWriter{w, checkFirstWrite}, r)
		}))
		w := begin(t, server, api.HoldRequest{Name: "job", By: "anna", Lease: lasting})
		w.tell(api.HoldMessage{Ping: 1})
		w.until(api.HoldHeld)
	})
}
