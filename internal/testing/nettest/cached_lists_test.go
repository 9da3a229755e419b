package nettest

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A cacheChoice says which of two caches answers a query of an instance.
type cacheChoice func(in *instance, query int) int

func cacheByInstance(in *instance, _ int) int { return int(in.host.IP().As4()[3] % 2) }

func cacheByQuery(in *instance, query int) int {
	return rand.New(rand.NewPCG(uint64(in.host.IP().As4()[3]), uint64(query))).IntN(2)
}

// answerByQuery numbers the queries of each instance.
func (d *deployment) answerByQuery(answer func(in *instance, query int) []string) {
	var queries sync.Map
	d.answerWith(func(in *instance) ([]string, error) {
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
				d := newDeployment(t, newNetwork()).up(5)
				time.Sleep(time.Minute)
				lost := d.instances[:3]
				survivor, lostAt := d.except(lost...)[0], time.Now()
				old, before := survivor.Status().ClusterID, survivor.hold("name")
				d.answerByQuery(func(in *instance, query int) []string {
					offset := ttl - time.Second - time.Duration(tt.choose(in, query))*ttl/2
					return d.listAt(time.Now().Add(-(time.Since(lostAt) + offset) % ttl))
				})
				d.kill(lost...)
				var passing []*instance
				for i := 1; ; i++ {
					if passing = append(passing, d.add(1)...); len(passing) > tt.stay {
						d.kill(passing[0])
						passing = passing[1:]
					}
					time.Sleep(time.Until(lostAt.Add(time.Duration(i) * period)))
					s := survivor.Status()
					if s.Ready && s.ClusterID != old {
						break
					}
					require.Less(t, time.Since(lostAt), 80*time.Second, s.Health.Summary)
				}
				t.Log("ready after", time.Since(lostAt))
				require.Greater(t, survivor.hold("name").Token(), before.Token())
			})
		})
	}
}

// The answers that lack the new instance look older than the one that names it, but they name one that is cut off.
func TestSamplesAreNotTakenForCaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork())
		first := d.schedule()
		d.schedule()
		d.schedule()
		d.answerByQuery(func(in *instance, query int) []string {
			others := slices.DeleteFunc(d.listAt(time.Now()), func(a string) bool { return a == first.address })
			return []string{first.address, others[query%len(others)]}
		})
		first.start()
		time.Sleep(2 * time.Minute)
		d.add(1)
		first.requireWaits("not a sample")
	})
}
