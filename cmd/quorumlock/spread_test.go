package main

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestElectionsShowsASpreadInOneRow(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) { o.Owner = "web" }})
		list := func(context.Context) ([]string, error) { return []string{"acme", "broken one", "zeta"}, nil }
		lead := func(ctx context.Context, key string, _ *election.Term) error {
			if key == "broken one" {
				return errors.New("no such tenant")
			}
			<-ctx.Done()
			return nil
		}
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = election.Spread(t.Context(), c.Node(1), "tenant/", list, lead) }) // ends with the context
		url := serve(t, c.Node(1)).URL
		time.Sleep(time.Minute)
		synctest.Wait()

		_, out, errs := tried(t, "elections", "-url", url)
		require.Regexp(t, `^NAME .* CANDIDATES +STATE +ERROR\n'tenant/#spread'  1 process  3 keys, 1 failing \('broken one'\); web: 3 \(1 failing\)  -  +-  +0 +failing +-\n$`, out, errs)

		_, out, errs = tried(t, "elections", "-url", url, "tenant/acme")
		require.Regexp(t, `\ntenant/acme  web `, out, errs)

		_, out, _ = tried(t, "elections", "-url", url, "-json")
		var rows []api.Lock
		require.NoError(t, json.Unmarshal([]byte(out), &rows))
		require.Len(t, rows, 1)
		require.Equal(t, 3, rows[0].Spread.Held)
		require.Len(t, rows[0].Holders, 1, "an older tool shows these")

		_, out, _ = tried(t, "status", "-url", url)
		require.Contains(t, out, "no such tenant")
	})
}

func TestElectionsTellsARefusedWatchFromAMissingList(t *testing.T) {
	testenv.SkipSlow(t)
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) { o.Owner = "web" }})
		client, err := c.Client(t.Context(), quorumlock.Options{Owner: "watcher", Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		for range 1100 { // more than a replica serves for one client
			running.Go(func() {
				for range client.Watch(t.Context(), "other/") {
				}
			})
		}
		time.Sleep(time.Second)

		list := func(context.Context) ([]string, error) { return []string{"acme"}, nil }
		failingList := func(context.Context) ([]string, error) { return nil, errors.New("no database") }
		lead := func(ctx context.Context, _ string, _ *election.Term) error {
			<-ctx.Done()
			return nil
		}
		// Both calls end with the context.
		running.Go(func() { _ = election.Spread(t.Context(), client.Node, "tenant/", list, lead) })
		running.Go(func() { _ = election.Spread(t.Context(), c.Node(1), "tenant/", failingList, lead) })
		url := serve(t, c.Node(1)).URL
		time.Sleep(5 * time.Second)
		synctest.Wait()

		_, out, errs := tried(t, "elections", "-url", url)
		require.Contains(t, out, "watcher: 0 (cannot watch the locks), web: 0 (no list of keys)", errs)
	})
}

func TestSpreadRowKeepsTheColumns(t *testing.T) {
	row := formatSpreadRow(api.Lock{Name: "t/#spread", Spread: &api.Spread{
		Keys: 10, Held: 5, Failing: 1, Leaderless: 5, LeaderlessKeys: []string{"a", "b\t"},
		Processes: []api.SpreadProcess{
			{Owner: "web-1", State: "established", Held: 4},
			{Owner: "web-2", State: "new", Held: 1, Failing: 1},
			{Session: "3.1.2", State: "no_list"},
			{Owner: "web-4", State: "failing"},
		},
	}})
	value := `5 of 10 keys, 1 failing, 5 without a leader (a $'b\x09' ...); web-1: 4, web-2: 1 (new, 1 failing), session 3.1.2: 0 (no list of keys), ` +
		`web-4: 0 (keys fail here)`
	require.Equal(t, []string{"'t/#spread'", "4 processes", value, "-", "-", "0", "failing", "-"}, strings.Split(row, "\t"))
}

// A dashboard of an earlier release does not know spreads.
func TestSpreadWithoutASummaryIsAnElection(t *testing.T) {
	t.Parallel()
	shared := api.Lock{Name: "t/#spread", Holders: []api.Holder{{Owner: "web-1"}, {Owner: "web-2"}}}
	code, out, errs := tried(t, "elections", "-url", serveJSON(t, map[string]any{"elections.json": api.Elections{Elections: []api.Lock{shared}}}))
	require.Zero(t, code, errs)
	require.Contains(t, out, "'t/#spread'  web-1 and 1 more")
}
