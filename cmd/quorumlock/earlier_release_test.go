package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// serveEarlierRelease serves a dashboard that knows no state of keys, singletons and jobs.
func serveEarlierRelease(t *testing.T) string {
	routes := map[string]any{
		"/busiest.json": api.Busiest{}, "/elections.json": api.Elections{}, "/cluster.json": api.Cluster{Replica: 1, Health: "ok"},
		"/lock.json":  api.Lock{Holders: []api.Holder{{Owner: "web"}}},
		"/forget-job": api.Done{Done: "forget-job"}, "/request-yield": api.Done{Done: "request-yield"},
	}
	return newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, found := routes[r.URL.Path]
		if !found {
			w.WriteHeader(http.StatusNotFound)
			body = map[string]string{"error": "Page not found."}
		}
		_ = json.NewEncoder(w).Encode(body)
	})).URL
}

func TestDashboardOfAnEarlierRelease(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := serveEarlierRelease(t)
		for _, command := range []string{"failing", "election a", "retry a", "job a", "jobs run a", "elections -find a"} {
			code, _, errs := tried(t, append(strings.Fields(command), "-url", url)...)
			require.Equal(t, exitFailed, code, command)
			require.Contains(t, errs, "runs an earlier release", command)
			require.NotContains(t, errs, urlAdvice, command)
			require.NotContains(t, errs, "may still happen", command)

			_, _, errs = tried(t, append(strings.Fields(command), "-url", url+"/wrong/")...)
			require.Contains(t, errs, urlAdvice, command)
			require.NotContains(t, errs, "Next step", command)
		}
		for _, command := range []string{"status", "elections", "jobs forget a"} {
			code, _, errs := tried(t, append(strings.Fields(command), "-url", url)...)
			require.Zero(t, code, command)
			require.Empty(t, errs, command)
		}
		_, out, _ := tried(t, "yield", "-url", url, "tenant/acme")
		require.Contains(t, out, "may ignore requests")
	})
}

func TestNewerPodAnswersDuringAnUpgrade(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		broken := []api.Election{{Name: "tenant/acme", State: api.StateFailing, Error: "no such tenant"}}
		urls := serveEarlierRelease(t) + "," + serveJSON(t, map[string]any{
			"failing.json": api.FailingElections{Elections: broken, Unlisted: 7},
			"cluster.json": api.Cluster{Replica: 2, Health: "ok", Failing: &api.Failing{Elections: broken, ElectionCount: 8}},
		})
		code, out, errs := tried(t, "failing", "-url", urls)
		require.Zero(t, code, errs)
		require.Contains(t, out, "no such tenant")
		require.Contains(t, errs, "7 more keys")

		code, out, errs = tried(t, "status", "-url", urls)
		require.Zero(t, code, errs)
		require.Regexp(t, `^Keys and singletons that do not run: 8\n.*\ntenant/acme .* no such tenant\nThese are the first 1\. quorumlock failing lists all`, out)
	})
}
