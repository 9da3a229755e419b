package main

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestRefusalIsNotCalledNoAnswer(t *testing.T) {
	t.Parallel()
	working := serveJSON(t, map[string]any{"busiest.json": api.Busiest{}})
	for status, want := range map[int]string{
		http.StatusUnauthorized:        "refused",
		http.StatusForbidden:           "refused",
		http.StatusMisdirectedRequest:  "refused",
		http.StatusNotFound:            "not found",
		http.StatusInternalServerError: "error",
		http.StatusBadGateway:          "no answer", // a proxy speaks for a pod that is down
	} {
		s := newUnstartedServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, `{"error":"the reason"}`)
		}))
		s.Start()
		line := want + ": " + s.URL + ".*" + http.StatusText(status) + ": the reason"

		code, out, _ := tried(t, "status", "-url", s.URL)
		require.Equal(t, exitFailed, code)
		require.Regexp(t, `\n`+s.URL+`/ +- +`+want, out)
		require.Regexp(t, "\nwarning: "+line, out)

		code, _, errs := tried(t, "busiest", "-url", working+","+s.URL)
		require.Zero(t, code)
		require.Regexp(t, "^"+line, errs)
	}
}
