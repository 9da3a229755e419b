package router

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBodyIsEitherSentOrWithdrawn(t *testing.T) {
	newBody := func() *requestBody {
		return newRequestBody(httptest.NewRequest(http.MethodPost, "/", strings.NewReader("order")))
	}
	t.Run("not asked for", func(t *testing.T) {
		_, err := io.ReadAll(newBody().hold())
		require.ErrorIs(t, err, errWithheld)
	})
	t.Run("withdrawn before the first read", func(t *testing.T) {
		body := newBody()
		attempt := body.hold()
		attempt.allow()
		require.True(t, attempt.withdraw())
		_, err := io.ReadAll(attempt)
		require.ErrorIs(t, err, errWithheld)
		require.True(t, body.canSendAgain())
	})
	t.Run("withdrawn just as the first read begins", func(t *testing.T) {
		body := newBody()
		attempt := body.hold()
		attempt.state.Store(sent)
		require.False(t, attempt.withdraw())
		require.False(t, body.canSendAgain(), "that read may take a part of the body")
	})
}
