package dashboard

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// requireNoID requires that each page of a node without an id answers, and says what the node waits for.
func requireNoID(t *testing.T, h http.Handler, level quorumlock.HealthLevel, text string) {
	t.Helper()
	testenv.Eventually(t, "cluster.json says "+text, func() bool {
		v := decoded[api.Cluster](t, get(h, "/cluster.json"))
		require.Zero(t, v.Replica)
		require.Empty(t, v.Members)
		require.False(t, v.Groups[0].Majority)
		return v.Health == string(level) && strings.Contains(v.Detail, text)
	})
	for name := range pages {
		var w *httptest.ResponseRecorder
		says := text
		if name == "busiest" && level == quorumlock.HealthNoMajority { // its banner has only the problem
			says = `<a href="cluster">See the next step</a>`
		}
		testenv.Eventually(t, name+" says "+says, func() bool {
			w = get(h, "/"+name)
			return strings.Contains(w.Body.String(), says)
		})
		want := http.StatusServiceUnavailable
		if pagesServedBeforeID[name] {
			want = http.StatusOK
		}
		require.Equal(t, want, w.Code, name)
		for _, wrong := range []string{"replica 0", "last state known", "<caption>Members", "No requests are waiting"} {
			require.NotContains(t, w.Body.String(), wrong, name)
		}
	}
}

// One handler follows its node from the empty directory through a healing to the loss of the quorum.
func TestHealingIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5), func(o *quorumlock.Options) { o.Groups = 2 })
		c.Nodes[0].Start()
		h := New(c.Nodes[0].Node, Options{})
		requireNoID(t, h, quorumlock.HealthStarting, c.Nodes[4].Address)

		c.Up().AwaitHealed()
		require.NotContains(t, well(t, h).Body.String(), "memberChanges")
		page := get(h, "/cluster").Body.String()
		require.Contains(t, page, "Served by <bdi>replica 1")
		require.NotContains(t, page, "Membership changes")

		c.Nodes[4].Wipe()
		c.Up().AwaitHealed()
		id, address := c.Nodes[4].Status().ReplicaID, c.Nodes[4].Address
		var changes []api.MemberChange
		testenv.Eventually(t, "three changes are shown", func() bool {
			changes = decoded[api.Cluster](t, get(h, "/cluster.json")).MemberChanges
			return len(changes) == 3
		})
		for i, want := range []api.MemberChange{{Replica: id, Step: "has vote"}, {Replica: 5, Step: "removed"}, {Replica: id, Step: "added"}} {
			require.NotZero(t, changes[i].At)
			want.At, want.Address = changes[i].At, address
			require.Equal(t, want, changes[i])
		}
		require.Regexp(t, `(?s)Membership changes.*>has vote<.*>removed<.*>added<`, get(h, "/cluster").Body.String())

		require.Equal(t, raft.WithPeers, newHandler(c.Nodes[0].Node, Options{}).deployment())

		for _, n := range c.Nodes[2:] {
			n.Wipe()
		}
		c.Start(c.Nodes[2:]...)
		const command = "quorumlock backup -dir "
		requireNoID(t, New(c.Nodes[4].Node, Options{}), quorumlock.HealthNoMajority, command)
		testenv.Eventually(t, "a survivor shows the command too", func() bool { return strings.Contains(get(h, "/cluster").Body.String(), command) })
	})
}

func TestMemberChangesAreEscaped(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		var p clusterPage
		p.Groups, p.MemberChanges = []api.Group{{}}, []api.MemberChange{{Replica: 6, Address: "<b>:1", Step: "added"}}
		w := httptest.NewRecorder()
		(&responder{h: newHandler(nodes[0], Options{}), w: w, r: httptest.NewRequest(http.MethodGet, "/cluster", nil), pageName: "cluster"}).
			writePage(http.StatusOK, pages["cluster"], overviewPage{clusterPage: p})
		require.Contains(t, w.Body.String(), "<bdi>&lt;b&gt;:1</bdi>")
	})
}
