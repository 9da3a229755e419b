package dashboard

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestSearchFindsAPartOfAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, nodes := simulate(t, 1)
		join(t, nodes[1], "tenant/", established(2), "acme", "other")
		take(t, nodes[1], "mailer/acme", quorumlock.Value("a"))
		take(t, nodes[1], "plain/acme")
		h := New(nodes[0], Options{})
		for query, want := range map[string][]string{
			"find=acme":                {"mailer/acme", "tenant/acme"},
			"find=+acme+":              {"mailer/acme", "tenant/acme"},
			"find=acme&all=1":          {"mailer/acme", "plain/acme", "tenant/acme"},
			"find=acme&prefix=tenant/": {"tenant/acme"},
			"prefix=acme":              nil,
		} {
			require.ElementsMatch(t, want, namesOf(electionsOf(t, h, query)), query)
		}
		require.Contains(t, get(h, "/elections?find=acme&limit=1").Body.String(), `find=acme&amp;limit=1" rel="next"`)
		require.Len(t, decoded[api.Locks](t, get(h, "/locks.json?find=acme+")).Locks, 3)
		require.NotEmpty(t, decoded[api.Sessions](t, get(h, "/sessions.json?owner=owner-2+")).Sessions)
	})
}
