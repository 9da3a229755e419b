package node

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Registry is one process's access to the cluster's record of scheduled jobs. It claims runs, and counts what has
// become of them.
type Registry struct {
	// Stats is the source of locktype.Stats.Jobs.
	Stats NamedStats[locktype.JobStats]
	// NextRuns has the next planned time of each job for which this process calls election.Cron. The cluster stores no schedules.
	NextRuns NamedStats[time.Time]

	core    *Node
	manager *session.Manager
	evictor *markEvictor
}

// NewRegistry returns the Registry of a node.
func NewRegistry(core *Node) *Registry {
	r := &Registry{core: core, manager: core.SessionManager()}
	r.evictor = newMarkEvictor(r)
	return r
}
