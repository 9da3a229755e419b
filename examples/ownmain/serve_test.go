package main

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/locktest"
)

// A pipeListener accepts connections in memory, which simulated time needs.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// A pod runs serve on one node.
type pod struct {
	listener *pipeListener
	sigterm  func()
	wait     func() error // returns the result of serve
}

func startPod(t *testing.T, node *quorumlock.Node) pod {
	listener := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- serve(ctx, node, listener) }()
	wait := sync.OnceValue(func() error { return <-result })
	t.Cleanup(func() { _ = wait() })
	return pod{listener: listener, sigterm: cancel, wait: wait}
}

// status sends a request, and returns the status code of its response.
func (p pod) status(t *testing.T, method, path string) int {
	request, err := http.NewRequestWithContext(t.Context(), method, "http://pod"+path, nil)
	if !assert.NoError(t, err) {
		return 0
	}
	transport := &http.Transport{DialContext: p.listener.dial, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if !assert.NoError(t, err) {
		return 0
	}
	defer response.Body.Close()
	return response.StatusCode
}

// awaitHolder waits until the lock has a holder other than former.
func awaitHolder(t *testing.T, node *quorumlock.Node, name string, former election.Leader) (holder election.Leader) {
	t.Helper()
	require.Eventually(t, func() bool {
		var err error
		holder, err = election.LeaderOf(t.Context(), node, name)
		return err == nil && holder.Token > former.Token
	}, time.Minute, 10*time.Millisecond, "a holder of %s", name)
	return holder
}

func TestStopFinishesRequestsAndHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3})
		observer := c.Node(3)
		first := startPod(t, c.Node(1))
		leader := awaitHolder(t, observer, "exporter", election.Leader{})
		second := startPod(t, c.Node(2))
		response := make(chan int, 1)
		go func() { response <- first.status(t, http.MethodPost, "/reindex/4711") }()
		awaitHolder(t, observer, "index/4711", election.Leader{})

		first.sigterm()
		awaitHolder(t, observer, "exporter", leader)
		_, err := observer.TryAcquire(t.Context(), "index/4711")
		require.ErrorIs(t, err, quorumlock.ErrHeld, "the singleton moves while the request still has its lock")
		require.Equal(t, http.StatusOK, <-response)
		require.NoError(t, first.wait())
		require.ErrorIs(t, c.Node(1).Ready(t.Context()), quorumlock.ErrClosed)
		require.Equal(t, http.StatusOK, second.status(t, http.MethodPost, "/reindex/4711"))
	})
}

func TestServiceStaysUpWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := locktest.New(t, locktest.Config{Instances: 3})
		p := startPod(t, c.Node(1))
		isReady := func() bool { return p.status(t, http.MethodGet, "/ready") == http.StatusOK }
		require.Eventually(t, isReady, time.Minute, 100*time.Millisecond)

		c.Isolate(1)
		require.Eventually(t, func() bool { return !isReady() }, time.Minute, 100*time.Millisecond)
		require.Equal(t, http.StatusServiceUnavailable, p.status(t, http.MethodPost, "/reindex/4711"))
		require.Equal(t, http.StatusOK, p.status(t, http.MethodGet, "/live"))

		c.Heal()
		require.Eventually(t, isReady, time.Minute, 100*time.Millisecond)
		require.Equal(t, http.StatusOK, p.status(t, http.MethodPost, "/reindex/4711"))
	})
}

func TestFailedServerStopsTheService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
		p := startPod(t, node)
		awaitHolder(t, node, "exporter", election.Leader{})

		require.NoError(t, p.listener.Close())
		require.ErrorIs(t, p.wait(), net.ErrClosed)
		require.ErrorIs(t, node.Ready(t.Context()), quorumlock.ErrClosed)
	})
}
