package discovery_test

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A cacheChoice says which of two caches answers a query of an instance.
type cacheChoice func(in *testcluster.Node, query int) int

func cacheByInstance(in *testcluster.Node, _ int) int { return int(in.Host.IP().As4()[3] % 2) }

func cacheByQuery(in *testcluster.Node, query int) int {
	return rand.New(rand.NewPCG(uint64(in.Host.IP().As4()[3]), uint64(query))).IntN(2)
}

// answerByQuery numbers the queries of each instance.
func answerByQuery(d *testcluster.Cluster, answer func(in *testcluster.Node, query int) []string) {
	var queries sync.Map
	d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) {
		count, _ := queries.LoadOrStore(in, new(atomic.Int64))
		return answer(in, int(count.(*atomic.Int64).Add(1))), nil
	})
}

// The caches keep an answer for 30 s and expire 15 s apart, so they never agree.
func TestListThatKeepsChangingBehindTwoCachesFounds(t *testing.T) {
	testenv.SkipSlow(t)
	const ttl, period = 30 * time.Second, 10 * time.Second
	for name, tt := range map[string]struct {
		choose cacheChoice
		stay   int // for how many periods a new instance runs
	}{
		"each instance has one cache": {cacheByInstance, 3},
		"each query picks a cache":    {cacheByQuery, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(5)).Up()
				time.Sleep(time.Minute)
				lost := d.Running()[:3]
				survivor, lostAt := d.Except(lost...)[0], time.Now()
				old, before := survivor.Status().ClusterID, survivor.Hold("name")
				answerByQuery(d, func(in *testcluster.Node, query int) []string {
					offset := ttl - time.Second - time.Duration(tt.choose(in, query))*ttl/2
					return d.List.At(time.Now().Add(-(time.Since(lostAt) + offset) % ttl))
				})
				d.Kill(lost...)
				var passing []*testcluster.Node
				for i := 1; ; i++ {
					if passing = append(passing, d.Add(1)...); len(passing) > tt.stay {
						d.Kill(passing[0])
						passing = passing[1:]
					}
					time.Sleep(time.Until(lostAt.Add(time.Duration(i) * period)))
					s := survivor.Status()
					if s.Ready && s.ClusterID != old {
						break
					}
					require.Less(t, time.Since(lostAt), 80*time.Second+stopTime, s.Health.Summary)
				}
				t.Log("ready after", time.Since(lostAt))
				require.Greater(t, survivor.Hold("name").Token(), before.Token())
			})
		})
	}
}

// The answers that lack the new instance look older than the one that names it, but they name one that is cut off.
func TestSamplesAreNotTakenForCaches(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		first := d.Schedule()
		d.Schedule()
		d.Schedule()
		answerByQuery(d, func(in *testcluster.Node, query int) []string {
			others := slices.DeleteFunc(d.List.At(time.Now()), func(a string) bool { return a == first.Address })
			return []string{first.Address, others[query%len(others)]}
		})
		first.Start()
		time.Sleep(2 * time.Minute)
		d.Add(1)
		requireWaits(first, "not a sample")
	})
}
