package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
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
			_, members, note := tried(t, "members", "-url", url)
			require.NotRegexp(t, `\d+ +0 +0 +0 `, members, "a replica holds nothing, but its instance may")
			require.Contains(t, note, "quorumlock clients shows")
			<-hold.Done()
			require.ErrorIs(t, hold.Err(), quorumlock.ErrRevoked)
			code, _, errs := tried(t, "backup", "-url", url, filepath.Join(t.TempDir(), "backup"))
			require.Zero(t, code, errs)

			for page, says := range map[string]string{"": "Last token", "cluster": "instances hold their locks as", "sessions": "the holder", "locks": "Locks"} {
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
			require.Contains(t, out+errs, "the list of Discover is empty", command)
		}
	})
}
