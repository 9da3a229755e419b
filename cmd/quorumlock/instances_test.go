package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestEveryInstanceServesTheDashboard(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Discover(quorumlock.MaxVoters+1)).Up()
		voters := cluster.Voters()
		other := cluster.Except(voters...)[0]
		session, err := voters[0].OpenSession(soon(t), quorumlock.TTL(time.Hour), quorumlock.Owner("the holder"))
		require.NoError(t, err)
		for _, n := range []*testcluster.Node{other, voters[1]} {
			s := serve(t, n.Node)
			url := s.URL
			hold, err := session.Acquire(soon(t), "invoice")
			require.NoError(t, err)
			for _, c := range []struct {
				command []string
				says    string
			}{
				{[]string{"status"}, "ok"},
				{[]string{"members"}, "leader"},
				{[]string{"locks"}, "invoice"},
				{[]string{"lock", "invoice"}, "the holder"},
				{[]string{"sessions"}, "the holder"},
				{[]string{"clients"}, "the holder"},
				{[]string{"run", "cron", "--", "true"}, ""},
				{[]string{"force-release", "-reason", "test", "invoice", fmt.Sprint(hold.Token())}, ""},
			} {
				code, out, errs := tried(t, append([]string{c.command[0], "-url", url}, c.command[1:]...)...)
				require.Zero(t, code, "%v: %s", c.command, errs)
				require.Contains(t, out, c.says, c.command)
			}
			<-hold.Done()
			require.ErrorIs(t, hold.Err(), quorumlock.ErrRevoked)
			code, _, errs := tried(t, "backup", "-url", url, filepath.Join(t.TempDir(), "backup"))
			require.Zero(t, code, errs)

			for page, says := range map[string]string{"": "Last token", "cluster": "this instance", "sessions": "the holder", "locks": "Locks"} {
				response, err := s.Client().Get(url + page)
				require.NoError(t, err)
				body, err := io.ReadAll(response.Body)
				require.NoError(t, err)
				require.NoError(t, response.Body.Close())
				require.Equal(t, http.StatusOK, response.StatusCode, page)
				require.Contains(t, string(body), says, page)
			}
		}
	})
}

func hostIsOwner(o *quorumlock.Options) { o.Host = "pod-" + o.Owner }

func TestInstancesAppearByHostName(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Discover(2))
		cluster.Configure = hostIsOwner
		voter := cluster.Up().Voters()[0]
		other := cluster.Except(voter)[0]
		other.Hold("mailer", quorumlock.Value("here"))
		voter.Hold("invoice")
		voter.Hold("report")
		ctx := soon(t)
		go func() { _, _ = voter.Acquire(ctx, "mailer", quorumlock.Value("there")) }()
		url := serve(t, other.Node).URL
		time.Sleep(5 * time.Second) // simulated
		names := strings.NewReplacer("VOTER", "pod-"+voter.Name, "OTHER", "pod-"+other.Name)
		for command, patterns := range map[string][]string{
			"status":      {`OTHER +ok +VOTER\n`, `only 1 of 2 instances votes`, `\nVOTER .* leader `},
			"members":     {`\n\d+ +\S+ +- +leader +\d+ +1 +2 +1 +\d +VOTER `, ` non-voter +\d+ +1 +1 +0 +\d +OTHER `},
			"lock mailer": {`mailer is held, 1 waiting`, `holds .* instance OTHER`, `waits 1 .* instance VOTER`},
			"sessions":    {`instance OTHER`, `instance VOTER`},
			"clients":     {`OTHER +VOTER`},
		} {
			code, out, errs := tried(t, slices.Insert(strings.Fields(command), 1, "-url", url)...)
			require.Zero(t, code, errs)
			for _, pattern := range patterns {
				require.Regexp(t, names.Replace(pattern), out)
			}
		}
	})
}

func TestStatusOmitsWhatAProcessDoesNotKnow(t *testing.T) {
	waiting := api.Cluster{Instances: []api.Member{{}, {Replica: 1, Voting: true}}}
	require.Equal(t, "unknown", formatRole(waiting, waiting.Instances[0]))
	require.Equal(t, "voter", formatRole(waiting, waiting.Instances[1]))
	require.Equal(t, "0\t0\t0\t0\t0", formatGroup(api.Group{Token: "0"}, false), "as released")
	require.Equal(t, "-\t-\t-\t-\t-", formatGroup(api.Group{Token: "0"}, true))
	require.Equal(t, "1\t20\t30\t0\t4", formatGroup(api.Group{Leader: 1, Term: 20, Applied: 30, Token: "4"}, true))
}

func TestRunKeepsItsLeaseWithinTheGracePeriodOfInstances(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		url := serve(t, testcluster.New(t, testcluster.Discover(1)).Up().Nodes[0].Node).URL
		for flag, want := range map[string]struct {
			code int
			says string
		}{
			"-try":          {0, "the cluster limits -lease to 10s"},
			"-grace=2.5s":   {0, "the cluster limits -lease to 10s"},
			"-lease=10s":    {0, `got "job"`},
			"-lease=10.01s": {exitNotStarted, "the lease is 10.01s: must be at most 10s"},
			"-lease=20s":    {exitNotStarted, "the lease is 20s: must be at most 10s"},
			"-grace=5s":     {exitNotStarted, "limits -lease to 10s, and -grace is 5s: at most a quarter of -lease, 2.5s"},
		} {
			code, _, errs := tried(t, "run", "-url", url, "-verbose", flag, "job", "--", "true")
			require.Equal(t, want.code, code, "%s: %s", flag, errs)
			require.Contains(t, errs, want.says, flag)
			require.NotContains(t, errs, "retrying", flag)
		}
	})
}

func TestStatusSaysWhatAnInstanceWaitsFor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n, err := quorumlock.Open(quorumlock.Options{Dir: t.TempDir(), Discover: func(context.Context) ([]string, error) { return nil, nil }})
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
		url := serve(t, n).URL
		testenv.Eventually(t, "Discover has returned", func() bool { return strings.Contains(n.Status().Health.Summary, "is empty") })
		for _, command := range []string{"status", "members", "locks"} {
			code, out, errs := tried(t, command, "-url", url)
			require.Equal(t, exitFailed, code, command)
			require.Contains(t, out+errs, "the discovery list is empty", command)
		}
	})
}
