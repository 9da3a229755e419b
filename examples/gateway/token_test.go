package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktest"
)

func TestReplicasNeedTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handler := lockService(locktest.New(t, locktest.Config{Instances: 1}).Node(1), "secret")
		for header, want := range map[string]int{"": http.StatusForbidden, "Bearer other": http.StatusForbidden, "Bearer secret": http.StatusOK} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/quorumlock.v1.LockService/List", strings.NewReader("{}"))
			r.Header.Set("Content-Type", "application/json")
			r.Header.Set("Authorization", header)
			handler.ServeHTTP(w, r)
			require.Equal(t, want, w.Code, "%q: %s", header, w.Body)
		}
	})
}
