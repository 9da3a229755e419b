package discovery

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A sharedState is what an Instance shares with its parts. A part may read the state, but only the Instance changes it.
type sharedState struct {
	*proc.Env
	joined chan struct{} // see Instance.Joined

	mu    sync.Mutex   // known as Instance.mu; acquired before the mutexes of the client
	state *state.State // call applyStateLocked after a transition that changes the cluster or its members, or stops the replica
}

// now reads the clocks for a rule or a transition. The lease clock comes first, since it reveals a pause of the process.
// The other clocks must then be from after that pause.
func (s *sharedState) now() state.Time {
	lease := s.LeaseClock()
	return state.Time{
		Lease:          lease,
		Uptime:         s.Uptime(),
		Wall:           s.Clock.Now(),
		ReadSlack:      s.Scheduling.Slack(raft.GoroutineWakeupsPerRead),
		HandshakeSlack: s.Scheduling.Slack(raft.GoroutineWakeupsPerHandshake),
	}
}

// silenceLimit returns the time after which a silent instance or replica counts as unreachable.
func (s *sharedState) silenceLimit() time.Duration { return s.state.SilenceLimit(s.now()) }

func (s *sharedState) hasLeaderLocked() bool { return s.state.HasLeader(s.now()) }

// isSteadyLocked reports whether the instance has its place in a running cluster, and so needs to do little.
func (s *sharedState) isSteadyLocked() bool {
	clusterRuns := s.hasLeaderLocked() && s.state.IsEstablished()
	return clusterRuns && proc.IsClosed(s.joined) && !s.state.Leaving && !s.state.Pause.Blocks()
}
