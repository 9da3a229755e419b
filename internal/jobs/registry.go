// Package jobs claims the runs of scheduled jobs in the cluster, and counts what becomes of them. election.Cron, the
// adapters and Node.ClaimTime all go through it. Its subpackage cron decides which run is due. See
// docs/design/elections-and-jobs.md.
package jobs

import (
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/namedstats"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Registry is one process's access to the cluster's record of scheduled jobs. It claims runs, and counts what has
// become of them.
type Registry struct {
	// Stats is the source of locktype.Stats.Jobs.
	Stats namedstats.Table[locktype.JobStats]

	core    *node.Node
	manager *session.Manager
	evictor *markEvictor
}

// NewRegistry returns the Registry of a node.
func NewRegistry(core *node.Node) *Registry {
	r := &Registry{core: core, manager: core.SessionManager()}
	r.evictor = newMarkEvictor(r)
	return r
}
