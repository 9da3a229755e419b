package dashboard

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/election"
)

// runSpread calls election.Spread with ten keys until the test ends. The key "3" fails.
func runSpread(t *testing.T, n *quorumlock.Node, opts ...election.Option) {
	list := func(context.Context) (keys []string, _ error) {
		for i := range 10 {
			keys = append(keys, fmt.Sprint(i))
		}
		return keys, nil
	}
	lead := func(ctx context.Context, key string, _ *election.Term) error {
		if key == "3" {
			return errors.New("no <b>route</b> to the database")
		}
		<-ctx.Done()
		return nil
	}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = election.Spread(t.Context(), n, "t/", list, lead, opts...) }) // ends with the context
}

func TestRowOfARunningSpread(t *testing.T) {
	for name, opts := range map[string][]election.Option{"default": nil, "without a value": {election.Value("")}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, nodes := simulate(t, 2 /* groups */)
				runSpread(t, nodes[1], opts...)
				runSpread(t, nodes[2], opts...)
				time.Sleep(90 * time.Second) // simulated

				h := New(nodes[0], Options{})
				rows, overview := electionsOf(t, h, ""), overviewOf(t, h)
				require.Len(t, rows, 1)
				require.Empty(t, overview.Elections)
				require.Empty(t, overview.Contended)
				s := rows[0].Spread
				require.Equal(t, s, overview.Spreads[0].Spread)
				require.Equal(t, []int{10, 10, 0}, []int{s.Keys, s.Held, s.Leaderless})
				require.Equal(t, []string{"3"}, s.FailingKeys)
				for i, p := range s.Processes {
					member := nodes[i+1]
					stats := member.Stats().Spreads["t/"]
					require.Equal(t, api.SpreadProcess{
						Session: p.Session, Owner: fmt.Sprint("owner-", i+2), State: "established", Held: stats.Leading, Failing: stats.Failing,
					}, p)
					if p.Failing > 0 {
						require.Contains(t, get(New(member, Options{}), "/").Body.String(), "no &lt;b&gt;route&lt;/b&gt; to the database")
					}
				}
			})
		})
	}
}

func TestRowNamesKeysThatNoProcessTakes(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		unhealthy := func(context.Context) error { return errors.New("no database") }
		runSpread(t, nodes[0], election.Health(unhealthy, time.Second))
		time.Sleep(15 * time.Second) // simulated

		s := electionsOf(t, New(nodes[0], Options{}), "")[0].Spread
		require.Equal(t, []int{10, 0, 10}, []int{s.Keys, s.Held, s.Leaderless})
		require.Len(t, s.LeaderlessKeys, 5)
		require.Equal(t, "unhealthy", s.Processes[0].State)
	})
}

func TestFailingListShowsItsError(t *testing.T) {
	withReplicas(t, 1, func(t *testing.T, nodes []*quorumlock.Node) {
		list := func(context.Context) ([]string, error) { return nil, errors.New("the table is missing") }
		lead := func(context.Context, string, *election.Term) error { return nil }
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() { _ = election.Spread(t.Context(), nodes[0], "t/", list, lead) }) // ends with the context
		time.Sleep(5 * time.Second)                                                         // simulated

		page := get(New(nodes[0], Options{}), "/").Body.String()
		require.Contains(t, page, "the table is missing")
		require.Contains(t, page, "no list of keys")
	})
}
