package guidetest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/election/router"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// This file contains the code of docs/ROUTING.md, and tests what the page says about it.

func routeByTenant(node *quorumlock.Node, mux *http.ServeMux) error {
	routes, err := router.New(node, ":8080") // the address of this pod's HTTP server
	if err != nil {
		return err
	}
	tenantOf := func(r *http.Request) string { return r.PathValue("tenant") }
	mux.Handle("POST /hooks/{tenant}", routes.ByKey("tenant/", tenantOf, http.HandlerFunc(receive)))
	return nil
}

func receive(w http.ResponseWriter, r *http.Request) {
	term := router.Term(r.Context())
	if err := store(r.Context(), term.Token(), r.Body); err != nil { // the context is canceled when the term ends
		http.Error(w, "try again", http.StatusServiceUnavailable)
		return
	}
	term.Progress(1)
}

type Event string

func store(ctx context.Context, _ fencing.Token, body io.Reader) error {
	text, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	return submit(ctx, Event(text))
}

// apply refuses an event of another tenant.
func apply(_ context.Context, tenant string, _ fencing.Token, event Event) error {
	if string(event) != tenant {
		return io.ErrUnexpectedEOF
	}
	return nil
}

type job struct {
	event Event
	done  chan error // has room for the result
}

var inboxes sync.Map

func inboxOf(term *election.Term) chan job {
	inbox, isOld := inboxes.LoadOrStore(term, make(chan job))
	if !isOld {
		go func() { <-term.Done(); inboxes.Delete(term) }()
	}
	return inbox.(chan job)
}

// runTenant is the function of Spread.
func runTenant(ctx context.Context, tenant string, term *election.Term) error {
	for inbox := inboxOf(term); ; {
		select {
		case j := <-inbox:
			j.done <- apply(ctx, tenant, term.Token(), j.event)
			term.Progress(1)
		case <-ctx.Done():
			return nil
		}
	}
}

// submit is what the handler calls, with the request's context.
func submit(ctx context.Context, event Event) error {
	j := job{event: event, done: make(chan error, 1)}
	select {
	case inboxOf(router.Term(ctx)) <- j:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-j.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func routeOverHTTPS(node *quorumlock.Node, roots *x509.CertPool) (*router.Router, error) {
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "hooks.example.com"}}
	routes, err := router.New(node, "https://:8443", router.Transport(transport))
	return routes, err
}

func TestRequestGetsTheResultOfItsKeysFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node, mux := locktest.New(t, locktest.Config{Instances: 1}).Node(1), http.NewServeMux()
		require.NoError(t, routeByTenant(node, mux))
		_, err := routeOverHTTPS(node, x509.NewCertPool())
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			ended <- election.Spread(ctx, node, "tenant/", func(context.Context) ([]string, error) { return []string{"acme"}, nil }, runTenant)
		}()
		synctest.Wait()
		post := func(tenant, event string) int {
			w := httptest.NewRecorder()
			mux.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/hooks/"+tenant, strings.NewReader(event)))
			return w.Code
		}
		require.Equal(t, http.StatusOK, post("acme", "acme"))
		require.Equal(t, http.StatusServiceUnavailable, post("acme", "globex"))
		require.Equal(t, http.StatusNotFound, post("globex", "globex"))

		stop()
		require.ErrorIs(t, <-ended, context.Canceled)
		synctest.Wait()
		for range inboxes.Range {
			t.Error("an inbox has outlasted its term")
		}
	})
}
