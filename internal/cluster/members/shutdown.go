package members

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// AwaitQuorumLossOrSessionExpiry blocks until a replica that is shutting down can stop waiting for the cluster to close
// its sessions. It returns true once no quorum remains that could close them, or once sessionsExpired returns true. It
// returns false if ctx is done or the node stops first.
//
// A partitioned replica reaches no peer and has to keep waiting, because the partition may heal at any moment. So a
// voter counts as stopped in only two cases. Either it sent a leave notice (announced its own shutdown), or it does not
// respond while the voters that respond or sent a leave notice form a quorum. In the second case the unresponsive
// voters are a minority. So even if they are only partitioned, they cannot close the sessions on their own.
func (ro *Roster) AwaitQuorumLossOrSessionExpiry(ctx context.Context, sessionsExpired func() bool) bool {
	silentSince := make(map[uint64]time.Duration) // when each voter stopped responding, on the monotonic ro.LeaseClock
	for ctx.Err() == nil {
		if sessionsExpired() || ro.local.Host() == nil {
			return true
		}
		stopped := make(map[uint64]bool)
		left := ro.local.Host().LeftGracefully()
		voters := slices.Collect(maps.Keys(ro.groups[shard.FirstGroup].engine().Members()))
		for _, id := range voters {
			if since, ok := silentSince[id]; left[id] || ok && ro.LeaseClock()-since >= 2*ro.ElectionTimeout {
				stopped[id] = true
			}
		}
		if !isQuorum(len(voters)-len(stopped), len(voters)) {
			return true
		}
		// Bound the probe, because the timeout of Alive itself grows while no quorum responds, and would delay the
		// checks above. The probe handshakes with each voter, and Slack allows more time for that while this process is
		// starved of CPU.
		probeCtx, cancel := ro.Clock.WithTimeout(ctx, ro.UnreachableTimeout()/3+ro.Scheduling.Slack(raft.GoroutineWakeupsPerHandshake))
		alive := ro.local.Host().Alive(probeCtx, voters)
		cancel()
		accountedFor := 0
		for _, id := range voters {
			if alive[id] || left[id] {
				accountedFor++
			}
		}
		for _, id := range voters {
			if _, ok := silentSince[id]; alive[id] || !isQuorum(accountedFor, len(voters)) {
				delete(silentSince, id)
			} else if !ok {
				silentSince[id] = ro.LeaseClock()
			}
		}
		if !ro.Sleep(ro.ElectionTimeout/4, ctx.Done(), ro.leaveNotice) {
			return false
		}
	}
	return false
}

// HasQuorumShutDown reports whether so many voters have announced their shutdown that the rest are no quorum.
func (ro *Roster) HasQuorumShutDown() bool {
	if ro.local.Host() == nil {
		return false
	}
	left := ro.local.Host().LeftGracefully()
	voters := ro.groups[shard.FirstGroup].engine().Members()
	remaining := 0
	for id := range voters {
		if !left[id] {
			remaining++
		}
	}
	return !isQuorum(remaining, len(voters))
}
