package main

import (
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Whichever keys a dashboard has, the tool shows the same cluster and prints both sets.
func TestDeprecatedKeysOfEarlierDashboards(t *testing.T) {
	for release, page := range map[string]string{
		"a7f6501": `{"health":"ok","replica":1,"leader":2,"term":3,"applied":4,"locks":5,"token":"60",
			"members":[{"replica":1,"noVote":true},{"replica":2,"voting":true,"leader":true}]}`,
		"cee3eef": `{"health":"ok","replica":1,"groups":[{"leader":2,"term":3,"applied":4,"locks":5,"token":"60","majority":true}],
			"members":[{"replica":1,"nonVoting":true},{"replica":2,"voting":true,"leads":[0]}]}`,
	} {
		t.Run(release, func(t *testing.T) {
			s := newServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) }))
			require.Regexp(t, `ok +2 +3 +4 +5 +60\n`, outputOf(t, "status", "-url", s.URL))
			require.Regexp(t, `\n1 .* never promoted .*\n2 .* leader `, outputOf(t, "members", "-url", s.URL))
			var got []api.Cluster
			require.NoError(t, json.Unmarshal([]byte(outputOf(t, "status", "-json", "-url", s.URL)), &got))
			require.Equal(t, []api.Cluster{{
				Health: "ok", Replica: 1, Leader: 2, Term: 3, Applied: 4, Locks: 5, Token: "60",
				Groups:  []api.Group{{Leader: 2, Term: 3, Applied: 4, Locks: 5, Token: "60", Majority: true}},
				Members: []api.Member{{Replica: 1, NonVoting: true, NoVote: true}, {Replica: 2, Voting: true, Leads: []int{0}, Leader: true}},
			}}, got)
		})
	}
}

func TestDeprecatedKeysOfARealCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Members(1), lasting).Up()
		n, dir, joins := cluster.Nodes[0].Node, cluster.Nodes[0].Options.Dir, cluster.Schedule()
		require.NoError(t, n.AddReplica(soon(t), 2, joins.Address))
		joins.Options.NonVoting = true
		require.NoError(t, joins.Start().Ready(soon(t)))
		hold, err := n.Acquire(soon(t), "a")
		require.NoError(t, err)

		s := serve(t, n)
		var c api.Cluster
		testenv.Eventually(t, "the dashboard shows both replicas", func() bool {
			answer, err := s.Client().Get(s.URL + "cluster.json") // not through the tool, which would fill in the keys
			require.NoError(t, err)
			defer answer.Body.Close()
			require.NoError(t, json.NewDecoder(answer.Body).Decode(&c))
			return len(c.Members) == 2 && c.Members[1].NonVoting
		})
		require.Equal(t, []any{uint64(1), c.Groups[0].Term, c.Groups[0].Applied, 1, hold.Token().String()}, []any{c.Leader, c.Term, c.Applied, c.Locks, c.Token})
		members, err := n.Members(soon(t))
		require.NoError(t, err)
		for i, votes := range []bool{true, false} { // the only voter leads
			require.Equal(t, []bool{votes, !votes}, []bool{c.Members[i].Leader, c.Members[i].NoVote})
			require.Equal(t, []bool{votes, !votes}, []bool{members[i].Leader, members[i].NoVote})
		}

		file := filepath.Join(t.TempDir(), "backup")
		backup := outputOf(t, "backup", "-json", "-url", s.URL, file)
		require.NoError(t, n.Close())
		directory := outputOf(t, "inspect", "-json", dir)
		for _, out := range []string{backup, outputOf(t, "restore", "-json", file), directory} {
			var keys map[string]any
			require.NoError(t, json.Unmarshal([]byte(out), &keys))
			require.Contains(t, keys, "groups")
			requireUpperCamelCopy(t, keys, keys)
		}

		// encoding/json ignores case, and so reads each field twice.
		want, err := quorumlock.InspectDirectory(dir)
		require.NoError(t, err)
		var got quorumlock.DirectoryInfo
		decoder := json.NewDecoder(strings.NewReader(directory))
		decoder.DisallowUnknownFields()
		require.NoError(t, decoder.Decode(&got))
		require.Equal(t, want, got)
	})
}

// requireUpperCamelCopy requires that former has each value of current under its former key.
func requireUpperCamelCopy(t *testing.T, current, former map[string]any) {
	t.Helper()
	for key, value := range current {
		switch key {
		case "groups":
			for i, group := range value.([]any) {
				requireUpperCamelCopy(t, group.(map[string]any), former["Groups"].([]any)[i].(map[string]any))
			}
		case "initialMembers":
			require.Equal(t, value, former["Founders"])
		default:
			require.Equal(t, value, former[strings.ToUpper(key[:1])+key[1:]], key)
		}
	}
}

// outputOf runs a command that must succeed.
func outputOf(t *testing.T, args ...string) string {
	t.Helper()
	code, out, errs := tried(t, args...)
	require.Zero(t, code, "%q: %s", args, errs)
	return out
}
