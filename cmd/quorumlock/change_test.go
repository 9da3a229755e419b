package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// initialMembers starts replicas with two groups, in two zones.
func initialMembers(t *testing.T, replicas int) *testcluster.Cluster {
	return testcluster.New(t, testcluster.Members(replicas), lasting, func(o *quorumlock.Options) {
		o.Cluster, o.Zone, o.Groups = "tried", fmt.Sprint("zone-", (o.ReplicaID-1)%2), 2
	}).Up()
}

// A replica's directory is lost. It comes back under a new id at the same address, as a
// pod does, and an operator puts it in the place of the old one.
//
// In hazelcast/hazelcast-kubernetes#262 and hazelcast/hazelcast#24912, a pod that restarted without its state did not
// rejoin the cluster.
func TestMembersReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := initialMembers(t, 3).Nodes
		first := serve(t, nodes[0].Node)
		held, err := nodes[1].Acquire(soon(t), "held")
		require.NoError(t, err)
		members := func() (all []api.Member) {
			t.Helper()
			code, out, errs := tried(t, "members", "-json", "-url", first.URL)
			require.Zero(t, code, errs)
			require.NoError(t, json.Unmarshal([]byte(out), &all))
			return all
		}
		var code int
		var out, errs string
		led := regexp.MustCompile(`GROUP +QUORUM +LEADER[^\n]*\n\S+ +0 +available +[123] [^\n]*\n\S+ +1 +available +[123] `)
		testenv.Eventually(t, "replica 1 knows all zones and both leaders", func() bool {
			code, out, errs = tried(t, "status", "-url", first.URL)
			return code == 0 && led.MatchString(out) && strings.Contains(out, `warning: replica 1: zone "zone-0" has 2 of 3 votes`)
		})
		require.Regexp(t, `REPLICA +HEALTH +LEADER\n\S+ +1 +ok +below\n`, out)
		roles := regexp.MustCompile(`\n1 [^\n]* follower +\d+ [^\n]*\n2 [^\n]* leader of 0 1 +\d+ `)
		testenv.Eventually(t, "replica 2 became leader", func() bool { // a busy replica may decline, or lose the lead at once
			if nodes[0].Admin().TransferLeadership(soon(t), 2) != nil {
				return false
			}
			code, out, errs = tried(t, "members", "-url", first.URL)
			require.Zero(t, code, errs)
			return roles.MatchString(out)
		})

		code, _, errs = tried(t, "members", "remove", "-url", first.URL, "2")
		require.Equal(t, exitFailed, code, "nobody is there to answer")
		require.Contains(t, errs, "Replica 2 is alive")
		require.Contains(t, errs, "nothing was changed")
		require.Equal(t, []uint64{1, 2, 3}, ids(members()))
		for answer, agrees := range map[string]bool{"y\n": true, "Yes": true, "\n": false, "no\n": false} {
			own, _ := newTool(commands[findCommand("members")], io.Discard, io.Discard)
			own.in, own.dashboardAPI.urls = strings.NewReader(answer), stringList{first.URL}
			require.Equal(t, agrees, own.confirmRemoveLive(soon(t), "2") == nil, "%q", answer)
		}

		other, _ := newTool(commands[findCommand("members")], io.Discard, io.Discard)
		other.in, other.dashboardAPI.urls = strings.NewReader(""), stringList{first.URL}
		require.Error(t, other.confirmRemoveLive(soon(t), "3"), "it is alive, though it has no sessions")

		at := nodes[2].Address
		replace := func(args ...string) (int, string, string) {
			return tried(t, append([]string{"members", "replace", "-url", "http://127.0.0.1:1/," + first.URL, "-by", "anna", "3", "4"}, args...)...)
		}
		testenv.Eventually(t, "it is known to be alive", func() bool { // others that do not answer in time are missed first
			code, _, errs = replace(at)
			require.Equal(t, exitFailed, code)
			return strings.Contains(errs, "replica is alive")
		})
		require.Equal(t, []uint64{1, 2, 3}, ids(members()))

		joins := nodes[2]
		joins.Wipe()
		o := &joins.Options
		o.ReplicaID, o.Members, o.Join, o.Zone = 4, nil, true, "zone-2"
		joins.Start()
		testenv.Eventually(t, "it counts as dead, and is replaced", func() bool {
			code, out, errs = replace(at)
			return code == 0
		})
		require.Contains(t, out, "done: replace-replica")
		require.NoError(t, joins.Ready(soon(t)))

		var all []api.Member
		testenv.Eventually(t, "replica 1 has met the new one", func() bool {
			all = members()
			return slices.Equal([]uint64{1, 2, 4}, ids(all)) && all[2].MaxLevel > 0 && all[2].Zone != ""
		})
		require.True(t, all[2].Voting)
		require.Equal(t, joins.Status().MaxLevel, all[2].MaxLevel)
		require.Equal(t, "zone-2", all[2].Zone)
		require.NoError(t, held.Err())
		_, err = joins.Acquire(soon(t), "by the new one")
		require.NoError(t, err)
		testenv.Eventually(t, "all is well", func() bool { return len(nodes[0].Status().Warnings) == 0 })
		code, _, errs = replace(at)
		require.Zero(t, code, "again, it is done already: %s", errs)
	})
}

func ids(all []api.Member) (ids []uint64) {
	for _, m := range all {
		ids = append(ids, m.Replica)
	}
	return ids
}

// A member is added and removed; what waits says so, and goes on when it is asked again.
func TestMembersAddedAndRemoved(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		t.Setenv("USER", "anna") // who asks, if it is not said
		nodes := initialMembers(t, 1).Nodes
		s := serve(t, nodes[0].Node)
		at := nodes[0].Cluster.Schedule().Address // nobody is there
		code, _, errs := tried(t, "members", "add", "-url", s.URL, "2", "0.0.0.0:7000")
		require.NotZero(t, code)
		require.Contains(t, errs, "no other machine can dial 0.0.0.0")
		require.Contains(t, errs, "400 Bad Request: quorumlock: ")
		require.Contains(t, errs, "the replica's machine, and set its Listen")
		code, out, errs := tried(t, "members", "-url", s.URL, "add", "2", at)
		require.Zero(t, code, errs)
		require.Contains(t, out, "done: add-replica")
		out = awaitOutput(t, "non-voter", "members", "-url", s.URL)
		require.Contains(t, out, at)
		require.Contains(t, out, "zone-0")
		code, _, errs = tried(t, "members", "lead", "2", "-url", s.URL)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, "400 Bad Request: quorumlock: replica 2 is not a voter, and only a voter can lead")
		code, out, errs = tried(t, "members", "lead", "1", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Equal(t, "done: transfer: leadership was transferred\n", out)
		code, out, errs = tried(t, "members", "remove", "-json", "2", "-url", s.URL)
		require.Zero(t, code, errs)
		require.Contains(t, out, `"done": "remove-replica"`)

		for args, says := range map[string]string{
			"remove -yes 1":             "last voting replica",
			"lead 2":                    "no such member",
			"remove 9":                  "no such member",
			"add 2 " + at:               "used before",
			"add 3 nowhere":             "nowhere",
			"add 0 " + at:               "positive number",
			"replace 1 1 " + at:         "is the one to be replaced",
			"replace x 3 " + at:         "no member has the id, name or address",
			"add 4 " + nodes[0].Address: "address of replica 1",
		} {
			code, _, errs := tried(t, append([]string{"members", "-url", s.URL}, strings.Fields(args)...)...)
			require.Equal(t, exitFailed, code, args)
			require.Contains(t, errs, says, args)
		}
		for args, says := range map[string]string{
			"members add 2": "add requires REPLICA ADDRESS", "members replace 1 2": "DEAD REPLICA ADDRESS", "members remove": "remove requires",
			"members change": `unexpected argument "change"`, "members remove -nothing 2": "not defined",
		} {
			code, _, errs := tried(t, strings.Fields(args)...)
			require.Equal(t, exitUsage, code, args)
			require.Contains(t, errs, says, args)
		}
		require.Len(t, mustMembers(t, nodes[0].Node), 1)
	})
}

// Flags may stand anywhere before a "--", but those of what run has to run are its own.
func TestFlagsAmongArguments(t *testing.T) {
	for args, want := range map[string][]string{
		"members -by x remove 2":         {"remove", "2"},
		"members remove 2 -by x":         {"remove", "2"},
		"members remove -by x 2":         {"remove", "2"},
		"-by x members remove 2":         {"remove", "2"},
		"members -by x -- remove -by":    {"remove", "-by"},
		"members remove -by x -- -by":    {"remove", "-by"},
		"run -by x name -- ls -by":       {"name", "ls", "-by"},
		"run name -by x -- ls -by y":     {"name", "ls", "-by", "y"},
		"run name -by x ls -by y -- -by": {"name", "ls", "-by", "y", "--", "-by"},
		"run -by x -- -name -- ls -by":   {"-name", "--", "ls", "-by"},
	} {
		t.Run(args, func(t *testing.T) {
			words := withCommandFirst(strings.Fields(args))
			own := &tool{flags: flag.NewFlagSet(words[0], flag.ContinueOnError)}
			by := own.flags.String("by", "", "")
			others, err := own.parseArgs(words[1:])
			require.NoError(t, err)
			require.Equal(t, want, others)
			require.Equal(t, "x", *by)
		})
	}
}

func mustMembers(t *testing.T, n *quorumlock.Node) []quorumlock.Member {
	t.Helper()
	all, err := n.Admin().Members(soon(t))
	require.NoError(t, err)
	return all
}

// A replacement that nobody has started waits, says for what, and is complete once it is
// asked for again.
func TestMembersUnfinished(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		t.Setenv("USER", "anna")
		answers := []struct {
			status int
			body   string
		}{
			{202, `{"waiting":"quorumlock: membership change is not complete: waiting for replica 4 to be started: context deadline exceeded"}`},
			{202, `{"waiting":"quorumlock: membership change is not complete: waiting for replica 4 to be started: quorumlock: no quorum: context deadline exceeded"}`},
			{503, `{"error":"no majority"}`},
			{202, `{"waiting":"quorumlock: membership change is not complete: waiting for replica 4 to catch up"}`},
			{200, `{"done":"replace-replica"}`},
		}
		asked := 0
		page := func(w http.ResponseWriter, _ *http.Request) {
			a := answers[asked]
			asked++
			w.WriteHeader(a.status)
			_, _ = w.Write([]byte(a.body))
		}
		s := newServer(t, http.HandlerFunc(page))
		code, out, errs := tried(t, "members", "replace", "-url", s.URL+","+s.URL, "3", "4", "127.0.0.1:1")
		require.Zero(t, code, errs)
		require.Equal(t, len(answers), asked)
		require.Equal(t, "done: replace-replica: the dead replica was replaced\n", out)
		require.Equal(t, 1, strings.Count(errs, "to be started"))
		require.Equal(t, 1, strings.Count(errs, "to catch up"))
	})
}

// Who may not change the members does not.
func TestMembersNotAllowed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := testcluster.Locktest(t, locktest.Config{Replicas: 1})
		s := serve(t, c.Node(1))
		for says, o := range map[string]dashboard.Options{
			"not enabled": {Authorize: func(*http.Request, dashboard.Action) error { return nil }},
			"not on duty": {ChangeMembers: true, Authorize: func(_ *http.Request, a dashboard.Action) error {
				if a.Kind != dashboard.AddReplica || a.Replica != 2 || a.Address != "127.0.0.1:1" || a.By != "bob" || a.Reason != "more" {
					return fmt.Errorf("%+v", a)
				}
				return errors.New("not on duty")
			}},
		} {
			page := dashboard.New(c.Node(1), o)
			s.page.Store(&page)
			code, _, errs := tried(t, "members", "add", "-url", s.URL, "-by", "bob", "-reason", "more", "2", "127.0.0.1:1")
			require.Equal(t, exitFailed, code)
			require.Contains(t, errs, says)
		}
		require.Len(t, mustMembers(t, c.Node(1)), 1)
	})
}
