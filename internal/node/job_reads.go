package node

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// RegistersOfJob lists a job with its marks, at a cost that does not depend on the other jobs.
func (n *Node) RegistersOfJob(ctx context.Context, job string) ([]locktype.JobInfo, error) {
	return n.reader.Jobs(protocol.PreferOneJob(ctx), job)
}
