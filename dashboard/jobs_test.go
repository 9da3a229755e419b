package dashboard

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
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
		page := get(h, "/jobs?prefix=stuck/").Body.String()
		require.Contains(t, page, "stuck/&lt;b&gt;")
		require.Equal(t, 1, strings.Count(page, "Forget job"))
		require.NotContains(t, get(New(n, Options{}), "/jobs").Body.String(), "Forget job")
		w := ask(h, http.MethodPost, "/forget-job", `{"name":"stuck/<b>","by":"ann","reason":"clock"}`, "Content-Type", asJSON)
		require.Equal(t, 200, w.Code, w.Body)
		w = ask(h, http.MethodPost, "/forget-job", `{"name":"stuck/<b>","by":"ann","reason":"clock"}`, "Content-Type", asJSON)
		require.Equal(t, 409, w.Code, w.Body)
		require.Len(t, decoded[api.Jobs](t, get(h, "/jobs.json?prefix=stuck/")).Jobs, 1)
	})
}
