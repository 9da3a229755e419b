package dashboard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A job that a wrong clock claimed is shown as stuck, with a form that forgets it, to those who
// may do something.
func TestStuckJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))) // a tick before 2001 is not read as a time
		n := testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1)
		for job, at := range map[string]time.Time{"stuck/<b>": time.Now().Add(1000 * time.Hour), "stuck/not": time.Now()} {
			_, err := n.ClaimTick(t.Context(), job, at.UnixMilli())
			require.NoError(t, err)
		}
		h := New(n, Options{Authorize: allowAll})
		v := decoded[api.Jobs](t, get(h, "/jobs.json?prefix=stuck/&limit=1"))
		require.Len(t, v.Jobs, 1)
		require.Equal(t, "stuck/<b>", v.Next)
		require.Greater(t, v.Jobs[0].Ahead, 999*time.Hour)
		v = decoded[api.Jobs](t, get(h, "/jobs.json?prefix=stuck/&after="+v.Next))
		require.Len(t, v.Jobs, 1)
		require.Zero(t, v.Jobs[0].Ahead)
		require.Contains(t, get(h, "/").Body.String(), "stuck/&lt;b&gt;")
		page := get(h, "/job?name=stuck/<b>").Body.String()
		require.Contains(t, page, "correct the clocks first")
		require.Contains(t, page, "Forget job")
		require.NotContains(t, get(New(n, Options{}), "/job?name=stuck/<b>").Body.String(), "Forget job")
		w := ask(h, http.MethodPost, "/forget-job", `{"name":"stuck/<b>","by":"ann","reason":"clock"}`, "Content-Type", asJSON)
		require.Equal(t, 200, w.Code, w.Body)
		w = ask(h, http.MethodPost, "/forget-job", `{"name":"stuck/<b>","by":"ann","reason":"clock"}`, "Content-Type", asJSON)
		require.Equal(t, 409, w.Code, w.Body)
		require.Len(t, decoded[api.Jobs](t, get(h, "/jobs.json?prefix=stuck/")).Jobs, 1)
	})
}

func TestTicksThatLookLikeTimes(t *testing.T) {
	at := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	for tick, want := range map[int64]time.Time{
		at.Unix(): at, at.UnixMilli(): at, at.UnixMicro(): at, at.UnixNano(): at,
		1e9: time.Unix(1e9, 0), 1e10 - 1: time.Unix(1e10-1, 0),
		-1: {}, 0: {}, 20260301: {}, 1e10: {},
	} {
		require.Equal(t, want.UTC(), toAPIJob(quorumlock.JobInfo{Tick: tick}, at).Planned, tick)
	}
}

func claim(t *testing.T, n *quorumlock.Node, job string, tick int64) {
	t.Helper()
	won, err := n.ClaimTick(ctxOf(t), job, tick)
	require.NoError(t, err)
	require.True(t, won)
}

// shownJob returns a job as JSON and as HTML.
func shownJob(t *testing.T, h http.Handler, name string) (api.Job, string) {
	t.Helper()
	jobs := decoded[api.Jobs](t, get(h, "/jobs.json?prefix="+name)).Jobs
	require.Len(t, jobs, 1)
	return jobs[0], get(h, "/jobs?prefix="+name).Body.String()
}

func TestJobsOfInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		time.Sleep(time.Until(before.Add(time.Hour)))
		c := locktest.New(t, locktest.Config{Instances: 3, Seed: testenv.Seed(t)})
		h := New(c.Node(1), Options{})
		_, err := c.Node(2).ClaimTime(ctxOf(t), "early", before)
		require.NoError(t, err)
		testenv.Eventually(t, "the claimant has a session", func() bool {
			j, _ := shownJob(t, h, "early")
			return j.Owner != ""
		})
		j, page := shownJob(t, h, "early")
		require.Equal(t, take(t, c.Node(2), "any").Session().Owner(), j.Owner)
		require.Contains(t, page, ">2026-01-01 00:00:00 UTC<")
		require.Contains(t, page, ">skipped<")

		require.NoError(t, c.Crash(2))
		require.NoError(t, c.Restart(2))
		take(t, c.Node(2), "another")
		testenv.Eventually(t, "the claimant has departed", func() bool {
			j, page = shownJob(t, h, "early")
			return j.Departed
		})
		require.Empty(t, j.Owner)
		require.Contains(t, page, "left or restarted")
	})
}

func TestJobsShowNoWrongHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bubbleCluster(t)
		h := New(c.Node(1), Options{})
		client, err := c.Client(ctxOf(t), quorumlock.Options{Owner: "<web>/7"})
		require.NoError(t, err)
		claim(t, client.Node, "before-session", 1)
		_, page := shownJob(t, h, "before-session")
		require.Contains(t, page, "host unknown")
		take(t, client.Node, "any")
		claim(t, client.Node, "named", 1)
		claim(t, client.Node, "named"+cronmark.Failed, 1)
		time.Sleep(2 * sessionOpenDelay)
		for name, n := range map[string]*quorumlock.Node{"ambiguous": client.Node, "replica": c.Node(2)} {
			_, err = n.OpenSession(ctxOf(t), quorumlock.RemoteClient(), quorumlock.Owner("laptop"))
			require.NoError(t, err)
			claim(t, n, name, 1)
		}
		address := c.Node(1).Status().Voters[2]
		check := func() {
			t.Helper()
			for name, want := range map[string]string{"named": ">&lt;web&gt;/7<", "ambiguous": "host unknown", "replica": fmt.Sprintf(">%s</bdi>", address)} {
				_, page := shownJob(t, h, name)
				require.Contains(t, page, want)
				require.NotContains(t, page, "laptop")
				require.Equal(t, name == "named", strings.Contains(page, ">failed<"), name)
			}
		}
		check()
		c.Isolate(1)
		awaitHealth(t, c.Node(1), quorumlock.HealthNoMajority)
		check()
	})
}

func TestJobOfARemovedReplica(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		jobs := []api.Job{{Replica: 2}}
		(&handler{node: nodes[0]}).describeReplicaClaimants(ctxOf(t), jobs)
		require.Equal(t, api.Job{Replica: 2, Departed: true}, jobs[0])
	})
}

func TestRestoredJobHasNoHost(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		claim(t, nodes[0], "nightly", 1)
		var backup bytes.Buffer
		require.NoError(t, nodes[0].Admin().Backup(ctxOf(t), &backup))
		path := filepath.Join(t.TempDir(), "backup")
		require.NoError(t, os.WriteFile(path, backup.Bytes(), 0o600))
		restored := testcluster.New(t, testcluster.Members(1), func(o *quorumlock.Options) { o.Restore = path }).Up()
		j, page := shownJob(t, New(restored.Nodes[0].Node, Options{}), "nightly")
		require.Empty(t, j.Address)
		require.Contains(t, page, "an earlier cluster")
	})
}

func TestJobsShowTheLastSuccessAndTheNextRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		time.Sleep(time.Until(midnight))
		c := locktest.New(t, locktest.Config{Replicas: 2, Seed: testenv.Seed(t)})
		ctx, cancel := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		defer calls.Wait()
		defer cancel()
		for name, interval := range map[string]time.Duration{"report": 10 * time.Second, "trial": time.Hour} {
			calls.Go(func() {
				_ = election.Cron(ctx, c.Node(1), name, election.Every(interval), func(_ context.Context, planned time.Time, _ fencing.Token) error {
					if planned.Second() == 20 {
						return errors.New("the database is down")
					}
					return nil
				})
			})
		}
		time.Sleep(time.Until(midnight.Add(25 * time.Second)))

		for _, id := range c.Replicas() { // only the first schedules the jobs
			h := New(c.Node(id), Options{})
			job, page := shownJob(t, h, "report")
			require.WithinDuration(t, midnight.Add(10*time.Second), job.LastSuccess, time.Second)
			require.Equal(t, midnight.Add(30*time.Second), job.NextRun)
			require.Regexp(t, `"Last success"[^>]*><time datetime="2026-01-01T00:00:1[01]Z"`, page)
			require.Regexp(t, `"Next run"[^>]*>in <time datetime="2026-01-01T00:00:30Z"`, page)

			job, page = shownJob(t, h, "trial")
			require.Equal(t, api.Job{Name: "trial", Tick: "0", Processes: 1, NextRun: midnight.Add(time.Hour), NextRequest: job.NextRequest}, job)
			require.Contains(t, page, "no run yet")
		}
	})
}
