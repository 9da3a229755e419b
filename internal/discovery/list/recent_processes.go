package list

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
)

// Promises has, by address, the uptime at which an instance has learned of a resuming process there. The address may have
// left the list during the gap, and an answer from that time would pass for proof that its replica has ended.
type Promises map[string]time.Duration

// Add notes a promise, unless a later promise was made to the same address.
func (all Promises) Add(address string, at time.Duration) (wasAdded bool) {
	if latest, ok := all[address]; ok && at <= latest {
		return false
	}
	all[address] = at
	return true
}

// DropExpired drops the promises that neither l nor a later answer can break.
func (all Promises) DropExpired(l *List) {
	maps.DeleteFunc(all, func(_ string, at time.Duration) bool { return l.IsFromAfter(at) })
}

// Obstacle names a promise that forbids a founding by l, or returns "".
func (all Promises) Obstacle(l *List, nameOf func(address string) string) string {
	for _, address := range slices.Sorted(maps.Keys(all)) {
		if !l.Has(address) && !l.IsFromAfter(all[address]) {
			return health.Advise(nameOf(address)+" is not listed, but may have restarted since DNS cached the discovery list",
				fmt.Sprintf("Wait up to %v for the cached list to expire", l.AnswerAge()))
		}
	}
	return ""
}
