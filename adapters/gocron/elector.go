package gocronlock

import (
	"context"

	"github.com/go-co-op/gocron/v2"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
)

var _ gocron.Elector = (*Elector)(nil)

// An Elector is a gocron.Elector that uses a lock to elect one replica as the leader. Another replica takes over when
// the leader dies.
//
// Used with gocron.WithDistributedElector alone, it guarantees a single leader, but not a single run. If the leader
// changes around the planned time, clock skew may make the new leader repeat a run of the old one. Runs that are
// planned while there is no leader are missed. For one run per planned time, set Options.Elector, or preferably use no
// Elector: NewScheduler needs no leader.
type Elector struct {
	leader *once.Leader // campaigns for the lock until Stop
}

// NewElector campaigns in the background for the named lock. Call Stop before you close the node, so that another
// replica takes over immediately.
func NewElector(node *quorumlock.Node, name string) *Elector {
	return &Elector{leader: once.Lead(node, name, nil /* onElected */)}
}

// IsLeader returns nil if this replica is the leader now. It checks the lease against the local clock, so it returns an
// error before another replica can lead, even after the process was suspended for a long time.
func (e *Elector) IsLeader(context.Context) error { return e.leader.Err() }

// Stop ends the campaign and gives up the leadership.
func (e *Elector) Stop() { e.leader.Stop() }
