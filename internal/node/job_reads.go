package node

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// RegistersOfJob is JobRegisters for one job, at a cost that does not depend on the other jobs. The caller must still pick
// the registers by name, because a replica of an earlier release returns all names that begin with job.
func (n *Node) RegistersOfJob(ctx context.Context, job string) (registers []locktype.JobInfo, mayBeRestored bool, err error) {
	return n.JobRegisters(protocol.PreferOneJob(ctx), job)
}
