package dashboard

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestThePageSaysWhetherPeersAreAuthenticated(t *testing.T) {
	for want, secrets := range map[string][]string{"none": nil, "secret": {strings.Repeat("s", 32)}} {
		synctest.Test(t, func(t *testing.T) {
			_, all := simulate(t, 1, func(o *quorumlock.Options) { o.Secrets = secrets })
			h := New(all[0], Options{})
			require.Contains(t, get(h, "/").Body.String(), "<dt>Peer authentication</dt><dd>"+want+"</dd>")
			cluster := decoded[api.Cluster](t, get(h, "/cluster.json"))
			require.Equal(t, want, cluster.PeerAuthentication)
			require.Equal(t, "ok", cluster.Health)
			require.Empty(t, cluster.Warnings)
		})
	}
}
