package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestServesNumberedSessions(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	printed, out := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := serve(ctx, "127.0.0.1:0", out)
		_ = out.CloseWithError(err)
		ended <- err
	}()
	var url string
	_, err := fmt.Fscanf(printed, "serving %s\n", &url)
	require.NoError(t, err)

	answer, err := http.Post(url+"/quorumlock.v1.LockService/OpenSession", "application/json", strings.NewReader(`{"numbered":true}`))
	require.NoError(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	require.Regexp(t, `"numbered":\s?true`, string(body))

	cancel()
	require.NoError(t, <-ended)
}
