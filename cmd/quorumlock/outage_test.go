package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// serveJSON serves a dashboard that has only these pages.
func serveJSON(t *testing.T, pages map[string]any) string {
	s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(pages[strings.TrimPrefix(r.URL.Path, "/")])
	}))
	return s.URL
}

func TestStaleOutputHasNoGrowingAge(t *testing.T) {
	t.Parallel()
	began := time.Now().Add(-7 * time.Hour)
	for _, stale := range []bool{false, true} {
		l := api.Lock{Name: "mailer", Holders: []api.Holder{{Token: "1", AcquiredAt: began}}, Waiters: []api.Waiter{{Since: began}}}
		one := l
		one.Stale = stale
		url := serveJSON(t, map[string]any{
			"lock.json": one, "locks.json": api.Locks{Stale: stale, Locks: []api.Lock{l}},
			"elections.json": api.Elections{Stale: stale, Elections: []api.Lock{l}},
			"sessions.json":  api.Sessions{Stale: stale, Sessions: []api.Session{{OpenedAt: began}}},
			"clients.json":   api.Clients{Stale: stale, Clients: []api.Client{{LinkedAt: began}}},
		})
		for command, says := range map[string]string{
			"elections": "LAST KNOWN LEADER", "locks": "was held", "lock mailer": "mailer was held", "sessions": "", "clients": "",
		} {
			args := append(strings.Fields(command), "-url", url)
			code, out, errs := tried(t, args...)
			require.Zero(t, code, errs)
			require.Equal(t, !stale, strings.Contains(out, "7h"), out)
			require.Equal(t, stale || says == "", strings.Contains(out, says), out)
			_, out, _ = tried(t, append(args, "-json")...)
			require.Equal(t, stale, strings.Contains(out, `"stale": true`), out)
		}
	}
}

func TestMembersDatesErrors(t *testing.T) {
	t.Parallel()
	then := time.Now().Add(-7 * time.Hour)
	_, out, errs := tried(t, "members", "-url", serveJSON(t, map[string]any{"cluster.json": api.Cluster{Replica: 1, Members: []api.Member{
		{Replica: 2, Reachable: new(true), Trouble: "bad certificate", TroubleAt: then},
		{Replica: 3, Reachable: new(false), Trouble: "no answer", LastContact: then},
	}}}))
	require.Regexp(t, `  7h\w+ ago: bad certificate\n.*last contact 7h\w+ ago: no answer\n`, out, errs)
}

func TestStatusGivesEachNextStepOnce(t *testing.T) {
	t.Parallel()
	advising := func(step string) string {
		return serveJSON(t, map[string]any{"cluster.json": api.Cluster{Replica: 1, Health: "no majority", NextStep: step}})
	}
	both := advising("Start them.") + "," + advising("Start them.")
	code, out, _ := tried(t, "status", "-url", both)
	require.Equal(t, exitFailed, code)
	require.Equal(t, 1, strings.Count(out, "next step: Start them.\n"), out)
	other := advising("Repair this disk.")
	_, out, _ = tried(t, "status", "-url", both+","+other)
	require.Contains(t, out, "next step, says "+other+"/: Repair this disk.\n")
}

func TestStatusGivesTheProblemThenTheStepThenTheDetails(t *testing.T) {
	t.Parallel()
	seenBy := func(name string) string {
		return serveJSON(t, map[string]any{"cluster.json": api.Cluster{InstanceName: name, Health: "no majority",
			Detail: "c does not respond. Next step: Start it. Details: refused", NextStep: "Start it.",
			Warnings: []string{"c does not respond. Next step: Start it"}}}) // the summary states this warning already
	}
	_, out, _ := tried(t, "status", "-url", seenBy("a")+","+seenBy("b"))
	_, messages, _ := strings.Cut(out, "warning: ")
	require.Equal(t, "instances a b: c does not respond\nnext step: Start it.\ndetails: refused\n", messages)
}
