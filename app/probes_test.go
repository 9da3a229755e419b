package app_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestProbesTellOtherMachinesOnlyTheLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(3)).Up().Settle()
		node := c.Nodes[0]
		ask := func(h http.Handler, wantCode int) (local, other string) {
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			toLocal, toOther := httptest.NewRecorder(), httptest.NewRecorder()
			h.ServeHTTP(toLocal, testenv.Local(r))
			h.ServeHTTP(toOther, r)
			require.Equal(t, wantCode, toLocal.Code)
			require.Equal(t, wantCode, toOther.Code)
			return toLocal.Body.String(), toOther.Body.String()
		}

		_, other := ask(app.Ready(node.Node), http.StatusOK)
		require.Equal(t, "ok\n", other)

		local, other := ask(app.Live(node.Node, func() error { return errors.New("tenant/acme hangs") }), http.StatusServiceUnavailable)
		require.Equal(t, "tenant/acme hangs\n", local)
		require.Equal(t, "the probe has failed, and the health is \"ok\": ask on localhost for the cause\n", other)

		c.Crash(c.Nodes[1:]...)
		node.AwaitSummary(quorumlock.HealthNoMajority, c.Nodes[1].Address)
		local, other = ask(app.Ready(node.Node), http.StatusServiceUnavailable)
		require.Contains(t, local, c.Nodes[1].Address)
		require.Equal(t, "the probe has failed, and the health is \"no majority\": ask on localhost for the cause\n", other)
	})
}
