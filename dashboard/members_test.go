package dashboard

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// Members without a vote are shown too, with zones, what there is to warn of, and each
// group; without a majority it is what the replica knows by itself.
func TestMembersZonesGroupsAndWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, all := simulate(t, 3, func(o *quorumlock.Options) { o.Zone = []string{"", "zone <a>", "zone <a>", "zone b"}[o.ReplicaID] })
		h := New(all[0], Options{})
		require.NoError(t, all[0].Admin().AddReplica(ctxOf(t), 4, "127.0.0.1:1"))
		testenv.Eventually(t, "all zones are known", func() bool {
			return slices.ContainsFunc(all[0].Status().Warnings, func(w string) bool { return strings.HasPrefix(w, "zone") })
		})
		v := decoded[api.Cluster](t, well(t, h))
		require.Len(t, v.Members, 4)
		require.Equal(t, "zone <a>", v.Members[0].Zone)
		require.True(t, v.Members[0].Voting)
		require.True(t, v.Members[0].Self)
		require.False(t, v.Members[3].Voting)
		require.Equal(t, "127.0.0.1:1", v.Members[3].Address)
		require.Zero(t, *v.Members[3].Sessions)
		require.Len(t, v.Groups, 3)
		require.NotZero(t, v.Groups[2].Applied)
		require.True(t, v.Groups[2].Majority)
		for i, g := range v.Groups {
			require.Contains(t, v.Members[g.Leader-1].Leads, i)
		}
		require.Equal(t, v.MaxLevel, v.Members[0].MaxLevel)
		require.Zero(t, v.Members[3].MaxLevel, "it was never met")
		require.Equal(t, v.MaxLevel, all[0].Status().MaxLevel)
		require.Len(t, v.Warnings, 1)
		page := get(h, "/cluster").Body.String()
		require.Contains(t, page, "All 3 groups have quorum.")
		for _, shown := range []string{"zone &lt;a&gt;", "zone b", "non-voter", "has 2 of 3 votes", "<caption>Groups</caption>", "Feature level",
			"<dt>Groups</dt><dd>3</dd>"} {
			require.Contains(t, page, shown)
		}
		require.Equal(t, 3, strings.Count(page, `<span class="badge good">available</span>`))
		require.NotContains(t, page, "<dt>Raft leader</dt>", "there are three")
		require.NotContains(t, get(New(all[0], Options{Authorize: allowAll}), "/cluster").Body.String(), `<option value="4">`, "it has no vote")
		_, oneGroup := simulate(t, 1)
		page = get(New(oneGroup[0], Options{Authorize: allowAll}), "/cluster").Body.String()
		for _, several := range []string{"<caption>Groups</caption>", ">Quorum<", "<dt>Groups</dt>", `name="group"`} {
			require.NotContains(t, page, several, "it has one")
		}
		require.Contains(t, page, "<dt>Raft leader</dt>")

		require.NoError(t, all[1].Close())
		require.NoError(t, all[2].Close())
		v = decoded[api.Cluster](t, get(h, "/cluster.json"))
		require.Equal(t, "no majority", v.Health)
		require.Contains(t, v.Detail, "groups [0 1 2] of 3")
		require.False(t, v.Groups[2].Majority)
		require.Len(t, v.Members, 3, "those who vote")
		require.True(t, v.Members[2].Voting)
		require.Len(t, v.Warnings, 1)
	})
}

// The page shows who still runs an older version, and of whom it is not known.
func TestOlderVersionIsShown(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		s := quorumlock.Status{ReplicaID: 1, Groups: []quorumlock.GroupStatus{{Leader: 1}}}
		p := clusterPage{HighestLevel: 4}
		p.Groups = []api.Group{{Leader: 1}}
		for id, level := range []int{4, 3, 0} {
			p.Members = append(p.Members, toAPIMember(s, quorumlock.Member{ID: uint64(id + 1), Voting: true, MaxLevel: level}))
		}
		w := httptest.NewRecorder()
		(&responder{h: newHandler(nodes[0], Options{}), w: w, r: httptest.NewRequest(http.MethodGet, "/cluster", nil), pageName: "cluster"}).
			writePage(http.StatusOK, pages["cluster"], overviewPage{clusterPage: p})
		page := w.Body.String()
		require.Contains(t, page, `data-label="Max level">4</td>`)
		require.Contains(t, page, `data-label="Max level">3 <span class="badge warn">older version</span></td>`)
		require.Contains(t, page, `data-label="Max level"><span class="quiet">unknown</span></td>`)
	})
}

// Leadership of one group is handed over by JSON or by the form, and that of the others
// stays where it is.
func TestTransferOfOneGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, all := simulate(t, 2)
		var asked Action
		h := New(all[0], Options{Authorize: func(_ *http.Request, a Action) error { asked = a; return nil }})
		leaders := func() (ids [2]uint64) {
			for i, g := range all[0].Status().Groups {
				ids[i] = g.Leader
			}
			return ids
		}
		require.NoError(t, all[0].Admin().TransferLeadership(ctxOf(t), 1))
		w := ask(h, http.MethodPost, "/transfer", `{"replica":"2","group":"1","by":"anna","reason":"spread"}`, "Content-Type", asJSON)
		require.Equal(t, http.StatusOK, w.Code, w.Body)
		require.Equal(t, [2]uint64{1, 2}, leaders())
		require.Equal(t, Action{Kind: Transfer, Replica: 2, Groups: []int{1}, Audit: quorumlock.Audit{By: "anna", Reason: "spread"}}, asked)
		for _, group := range []string{"2", "-1", "x"} {
			w := ask(h, http.MethodPost, "/transfer", `{"replica":"2","group":"`+group+`","by":"anna","reason":"spread"}`, "Content-Type", asJSON)
			require.Equal(t, http.StatusBadRequest, w.Code, group)
		}
		require.Equal(t, [2]uint64{1, 2}, leaders())

		server := serveInMemory(t, h)
		browser, read := visitor(t, server)
		page := read(browser.Get(server.URL + "/cluster"))
		require.Equal(t, 1, strings.Count(page, `action="transfer"`))
		require.Equal(t, 3, strings.Count(page, `<option value="`)-1, "nobody leads both")
		require.Contains(t, page, `<span class="badge good">Raft leader</span> <span class="quiet">of group 1</span>`)
		_, token := formOf(t, page, "transfer")
		fields := url.Values{"form-token": {token}, "by": {"ann"}, "reason": {"maintenance"}, "group": {""}, "replica": {"3"}}
		require.Contains(t, read(browser.PostForm(server.URL+"/transfer", fields)), "Raft leadership was transferred")
		require.Equal(t, [2]uint64{3, 3}, leaders())
		require.Nil(t, asked.Groups)
	})
}

// A reader reads a log line by line.
type reader func(line string)

func (r reader) Write(line []byte) (int, error) {
	r(string(line))
	return len(line), nil
}

// A change that takes longer than a request may says what it waits for, and that it is
// not done; what cannot be is refused.
func TestMembersActions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		lone := testcluster.Locktest(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(reader(func(line string) {
				if strings.Contains(line, "replica=3 step=added") {
					cancel()
				}
			}), nil))
		}}).Node(1)
		var asked Action
		h := New(lone, Options{ChangeMembers: true, Authorize: func(_ *http.Request, a Action) error { asked = a; return nil }})
		do := func(kind Kind, body string) (int, string) {
			w := ask(h, http.MethodPost, "/"+string(kind), body, "Content-Type", asJSON)
			return w.Code, w.Body.String()
		}
		code, body := do(AddReplica, `{"replica":"2","address":"127.0.0.1:1","by":"anna","reason":"growing"}`)
		require.Equal(t, 200, code, body)
		require.Equal(t, Action{Kind: AddReplica, Replica: 2, Address: "127.0.0.1:1", Audit: quorumlock.Audit{By: "anna", Reason: "growing"}}, asked)
		code, body = do(RemoveReplica, `{"replica":"1","by":"a","reason":"b"}`)
		require.Equal(t, 409, code, body)
		require.Contains(t, body, "last voting")

		// Replica 3 is added and not started: the page answers when the request is over, at the
		// latest after its own ten seconds.
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/replace-replica",
			strings.NewReader(`{"dead":"2","replica":"3","address":"127.0.0.1:2","by":"a","reason":"b"}`))
		r.Host = "localhost"
		r.Header.Set("Content-Type", asJSON)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		require.Equal(t, http.StatusAccepted, w.Code, w.Body)
		require.Contains(t, w.Body.String(), "replica 3 to be started")
		code, body = do(ReplaceReplica, `{"dead":"2","replica":"2","address":"127.0.0.1:2","by":"a","reason":"b"}`)
		require.Equal(t, 400, code, body)
		code, body = do(RemoveReplica, `{"replica":"3","by":"a","reason":"b"}`)
		require.Equal(t, 200, code, body)
		code, body = do(AddReplica, `{"replica":"3","address":"127.0.0.1:2","by":"a","reason":"b"}`)
		require.Equal(t, 400, code, body)
		require.Contains(t, body, "used before")
	})
}
