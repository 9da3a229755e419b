package members

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// AwaitQuorumGone returns true once nobody is left who could end some sessions, and false
// when ctx ends before.
//
// A replica that is cut off hears nobody, and has to wait: the cut may be over in a moment.
// What tells the others' end from it is that they said goodbye, or that they do not answer
// while those who do are, with those who said goodbye, a majority: then those who do not
// answer are none, and a majority needs some of those who have gone.
func (ro *Roster) AwaitQuorumGone(ctx context.Context, lapsed func() bool) bool {
	missing := make(map[uint64]time.Duration) // since when each does not answer
	for ctx.Err() == nil {
		if lapsed() {
			return true
		}
		gone := make(map[uint64]bool)
		departed := ro.local.Host().Departed()
		voters := slices.Collect(maps.Keys(ro.groups[0].engine().Members()))
		for _, id := range voters {
			if since, ok := missing[id]; departed[id] || ok && ro.Trust()-since >= 2*ro.ElectionTimeout {
				gone[id] = true
			}
		}
		if !isQuorum(len(voters)-len(gone), len(voters)) {
			return true
		}
		// The host's own timeout grows while no majority answers, and would delay the checks above.
		round, cancel := ro.Clock.WithTimeout(ctx, ro.LossTimeout()/3+ro.Scheduling.Allowance(raft.GreetWaits))
		alive := ro.local.Host().Alive(round, voters)
		cancel()
		there := 0
		for _, id := range voters {
			if alive[id] || departed[id] {
				there++
			}
		}
		for _, id := range voters {
			if _, ok := missing[id]; alive[id] || !isQuorum(there, len(voters)) {
				delete(missing, id)
			} else if !ok {
				missing[id] = ro.Trust()
			}
		}
		if !ro.Sleep(ro.ElectionTimeout/4, ctx.Done(), ro.left) {
			return false
		}
	}
	return false
}
