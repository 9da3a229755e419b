//go:build unix

package manifesttest

import (
	"slices"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	tenantCount = 48          // as in migratingImage; five pods cannot have equal shares
	balanceTime = time.Minute // a spread is balanced once its pods have stayed the same for this long
)

// updateSpread rolls out an update of a service with a spread. The caller's audit checks that no tenant ran twice, and
// that the tokens of each grew.
func (d *deployment) updateSpread() {
	d.image = migratingImage
	d.apply(d.manifest())
	d.awaitRollout()
	d.awaitPods()
	d.await("the tenants are spread evenly", func() bool { return isEven(d.shares()) })

	began := time.Now()
	d.image = otherTag(d.image)
	d.kubectl("set", "image", "deployment/app", "app="+d.image)
	d.awaitPods()
	d.Logf("the update took %.0f s, and left the pods with %v tenants", time.Since(began).Seconds(), d.shares())
	d.Logf("its longest step took %.0f s; after 30 s, a spread rightly moves tenants for balance", d.longestStep(began).Seconds())
	<-time.After(balanceTime) // no event tells that no tenant will move again

	d.awaitPods()
	shares := d.shares()
	assert.True(d, isEven(shares), "all %d tenants must run, evenly: the pods have %v", tenantCount, shares)
	var pauses []time.Duration
	for name, tenant := range d.history().tenants {
		moves := tenant.pauses(began)
		assert.Len(d, moves, 1, "%s must move once", name)
		pauses = append(pauses, moves...)
	}
	require.NotEmpty(d, pauses)
	slices.Sort(pauses)
	d.Logf("%d moves of %d tenants: the median pause was %v, and the longest %v", len(pauses), tenantCount, pauses[len(pauses)/2], slices.Max(pauses))
}

// longestStep returns the longest time between two moves from the pods that ran before an update. It tells a starved
// Kubernetes from a wrong spread.
func (d *deployment) longestStep(began time.Time) (longest time.Duration) {
	var moves []time.Time
	for _, tenant := range d.history().tenants {
		first := slices.IndexFunc(tenant, func(t term) bool { return t.start.After(began) })
		if first >= 0 {
			moves = append(moves, tenant[first].start)
		}
	}
	slices.SortFunc(moves, time.Time.Compare)
	for i := 1; i < len(moves); i++ {
		longest = max(longest, moves[i].Sub(moves[i-1]))
	}
	return longest
}

// shares returns how many tenants run in each pod, in ascending order.
func (d *deployment) shares() (shares []int) {
	d.Helper()
	byProcess := make(map[string]int)
	for _, tenant := range d.history().tenants {
		if current, running := tenant.running(); running {
			byProcess[current.process]++
		}
	}
	pods, _ := d.pods()
	for _, p := range pods {
		shares = append(shares, byProcess[currentProcessName(p)])
	}
	slices.Sort(shares)
	return shares
}

// isEven reports whether the shares add up to all tenants, and differ by at most one.
func isEven(shares []int) bool {
	var total int
	for _, share := range shares {
		total += share
	}
	return total == tenantCount && slices.Max(shares)-slices.Min(shares) <= 1
}
