package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// identified serves the page of a node once it knows the id of its cluster.
func identified(t *testing.T, n *quorumlock.Node) string {
	testenv.Eventually(t, "the cluster has an id", func() bool { return n.Status().ClusterID != "" })
	return serve(t, n).URL
}

func TestStatusTellsClustersApart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		three := testcluster.Locktest(t, locktest.Config{Replicas: 3})
		a1, a2 := identified(t, three.Node(1)), identified(t, three.Node(2))
		b := identified(t, testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1))
		c := identified(t, testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1))
		require.NotContains(t, awaitOutput(t, "ok", "status", "-url", a1+","+a2+","+a1), "different")

		urls := strings.Join([]string{a1, b, a2, c, b}, ",")
		code, out, errs := tried(t, "status", "-url", urls)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "the addresses lead to different clusters")
		require.Contains(t, out, fmt.Sprintf("warning: different clusters: locks at %s, %s are not shared with %s, %s\n", a1, a2, b, c))
		require.Contains(t, out, fmt.Sprintf("locks at %s are not shared with %s, %s, %s\n", b, a1, a2, c))
		require.Equal(t, 3, strings.Count(out, "different clusters"), out)

		code, out, _ = tried(t, "status", "-json", "-url", urls)
		require.Equal(t, exitFailed, code)
		var all []replicaStatus
		require.NoError(t, json.Unmarshal([]byte(out), &all))
		require.Equal(t, []string{b, c}, all[0].OtherClusters)
		require.Equal(t, three.Node(3).Status().ClusterID, all[0].ClusterID)
	})
}

func TestStatusNeedsProofOfDifferentClusters(t *testing.T) {
	answer := func(health, id string, members ...string) string {
		for i, m := range members {
			replica, address, _ := strings.Cut(m, "=")
			members[i] = fmt.Sprintf(`{"replica":%s,"address":%q}`, replica, address)
		}
		return fmt.Sprintf(`{"health":%q,"clusterId":%q,"members":[%s]}`, health, id, strings.Join(members, ","))
	}
	for name, c := range map[string]struct {
		one, other string
		different  bool
	}{
		"two ids at one address":     {answer("ok", "x", "1=a:1"), answer("ok", "y", "1=a:1"), true},
		"two ids without quorum":     {answer("ok", "x", "1=a:1"), answer("no majority", "y", "1=a:1"), true},
		"older, at two addresses":    {answer("ok", "", "1=a:1"), answer("ok", "", "1=b:1"), true},
		"older, with other replicas": {answer("ok", "x", "1=a:1"), answer("degraded", "", "2=a:1"), true},
		"one id, and a move":         {answer("ok", "x", "1=a:1"), answer("ok", "x", "1=b:1"), false},
		"older, in another spelling": {answer("ok", "x", "1=a:1"), answer("ok", "", "1=A.:1"), false},
		"older, during a change":     {answer("ok", "", "1=a:1", "2=b:1"), answer("ok", "", "2=b:1", "3=a:1"), false},
		"an unknown address":         {answer("ok", "", "1=a:1"), answer("ok", "", "1="), false},
		"joining":                    {answer("ok", "x", "1=a:1"), answer("starting", "", "2=b:1"), false},
		"lagging":                    {answer("ok", "x", "4=a:1"), answer("no majority", "", "1=a:1"), false},
		"no members":                 {answer("ok", "x", "1=a:1"), answer("ok", ""), false},
		"no answer":                  {answer("ok", "x", "1=a:1"), "", false},
	} {
		t.Run(name, func(t *testing.T) {
			mux := http.NewServeMux()
			mux.HandleFunc("/one/", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, c.one) })
			mux.HandleFunc("/other/", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, c.other) })
			s := newServer(t, mux)
			code, out, _ := tried(t, "status", "-url", s.URL+"/one/,"+s.URL+"/other/")
			require.Equal(t, c.different, code == exitFailed, out)
			require.Equal(t, c.different, strings.Contains(out, "different clusters"), out)
		})
	}
}
