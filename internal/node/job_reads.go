package node

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// RegistersOfJob lists a job with its marks, at a cost that does not depend on the other jobs. The caller must still pick
// the registers by name, because a replica of an earlier release returns all names that begin with job.
//
// It also returns cron.Record.MayBeRestored. Only a remote client needs that: a replica reads its own state, and an
// instance relies on ClaimsFrom.
func (n *Node) RegistersOfJob(ctx context.Context, job string) (registers []locktype.JobInfo, mayBeRestored bool, err error) {
	ctx = protocol.PreferOneJob(ctx)
	if c, ok := n.Client(); ok {
		return c.JobRegisters(ctx, job)
	}
	registers, err = n.reader.Jobs(ctx, job)
	return registers, false, err
}
