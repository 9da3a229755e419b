package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/remote"
)

func TestForwardsToAReplica(t *testing.T) {
	node, err := quorumlock.Open(quorumlock.Dev())
	require.NoError(t, err)
	defer node.Close()
	_, err = node.Acquire(t.Context(), "ledger")
	require.NoError(t, err)
	replica := httptest.NewUnstartedServer(remote.NewHandler(node, remote.HandlerOptions{}))
	replica.Config.Protocols = remote.Protocols()
	replica.Start()
	defer replica.Close()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go serve(listener, []string{replica.URL})

	answer, err := http.Post("http://"+listener.Addr().String()+"/quorumlock.v1.LockService/List", "application/json", strings.NewReader("{}"))
	require.NoError(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	require.Contains(t, string(body), `"ledger"`)
}
