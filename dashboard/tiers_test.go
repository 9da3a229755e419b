package dashboard

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Lists, pages and searches have the locks of both tiers, and the cluster's page the slots.
func TestPagesShowBothTiers(t *testing.T) {
	withReplicas(t, 3, func(t *testing.T, nodes []*quorumlock.Node) {
		take(t, nodes[0], "fast/tiers", quorumlock.Value("10.0.0.1:80"))
		take(t, nodes[0], "tiers", quorumlock.Value("10.0.0.2:80"))
		h := New(nodes[1], Options{})
		for target, shows := range map[string]string{
			"/locks":                  "fast/tiers",
			"/locks?prefix=fast/t":    "fast/tiers",
			"/locks?prefix=ti":        "tiers",
			"/elections":              "10.0.0.1:80",
			"/elections?prefix=fast/": "10.0.0.1:80",
			"/lock?name=fast/tiers":   "<span>fast tier</span>",
			"/live":                   "<code>fast/</code>",
		} {
			page := get(h, target, "Accept", "text/html")
			require.Equal(t, http.StatusOK, page.Code, target)
			require.Contains(t, page.Body.String(), shows, target)
		}
		require.NotContains(t, get(h, "/lock?name=tiers").Body.String(), "fast tier")
		require.Equal(t, "fast", decoded[api.Lock](t, get(h, "/lock.json?name=fast/tiers")).Tier)
		require.Equal(t, "strict", decoded[api.Lock](t, get(h, "/lock.json?name=tiers")).Tier)
		testenv.Eventually(t, "the cluster's page has slots", func() bool { // a majority may be late to answer
			return strings.Contains(get(h, "/cluster").Body.String(), "Fast-tier slots")
		})
		var c api.Cluster
		testenv.Eventually(t, "the owner of each slot answers in time", func() bool {
			c = decoded[api.Cluster](t, well(t, h))
			return !slices.ContainsFunc(c.Slots, func(s api.Slot) bool { return s.Error != "" })
		})
		names := 0
		for _, s := range c.Slots {
			require.NotZero(t, s.Owner)
			names += s.Names
		}
		require.Equal(t, 1, names)
	})
}

// An owner of a slot that does not answer is no lost majority.
func TestSilentOwnerOfASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim, all := simulate(t, 1)
		_, err := all[0].Describe(ctxOf(t), "fast/job")
		require.NoError(t, err)
		slots, err := ownedSlots(ctxOf(t), all[0])
		require.NoError(t, err)
		require.Len(t, slots, 1)
		owner := slots[0].Owner
		sim.Cut(owner)
		require.NoError(t, all[owner-1].Close())
		other := all[owner%3]
		require.NoError(t, quorumError(other.Admin().CheckQuorum(ctxOf(t))))
		v := decoded[api.Cluster](t, get(New(other, Options{}), "/cluster.json"))
		require.NotEqual(t, "no majority", v.Health)
		require.Len(t, v.Slots, 1)
		require.NotEmpty(t, v.Slots[0].Error)
	})
}
