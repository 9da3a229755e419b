package server

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// handleEntry validates a client's entry, removes the requests that are not allowed, and queues the rest for proposal.
// An entry carries a batch of commands and a lease renewal. If there is no batch, or it is a duplicate, only the
// renewal is proposed. It ignores mayBlock, because a Replica always calls it in the connection's own goroutine, where
// it may block.
func (r *Replica) handleEntry(cc *clientConn, g *serverGroup, entry []byte, mayBlock bool) error {
	var e wire.Entry
	if err := decodeEntry(entry, &e); err != nil {
		return err
	}
	if err := cc.checkEntry(g, entry, &e, checkRaftCommand); err != nil {
		return err
	}
	const noBatch = 0 // e.Batch is a sequence number
	renewalOnly := e.Batch == noBatch || cc.checkDuplicate(g, e.Batch)
	// A busy client renews only through its batches. Propose a separate renewal in the first group once per TTL anyway,
	// so that the other replicas learn where the client is connected. Unlike a batch, a separate renewal is proposed
	// under this replica's ID. e.Renewal is the sequence number of the renewal, or 0 if there is none.
	if now := cc.srv.Uptime(); renewalOnly || g.Index == 0 && e.Renewal > 0 && now-cc.renewalQueuedAt > cc.hello.TTL {
		cc.renewalQueuedAt = now
		r.proposers[g.Index].enqueueRenewal(cc, e.Renewal)
	}
	if renewalOnly {
		return nil
	}
	if err := cc.checkLimits(g, &e); err != nil {
		return err
	}
	if cc.filtersRequests() || cc.tenantLimitErr != nil {
		entry = cc.filterEntry(g, entry, &e)
	}
	select {
	case cc.proposalSem <- struct{}{}:
		r.proposers[g.Index].enqueue(clientEntry{cc, entry})
	case <-cc.ctx.Done():
	}
	return nil
}

// checkRaftCommand rejects a command for a name that belongs to another Raft group, and an acquire of a name that
// belongs to the unreplicated, in-memory fast tier. Such a lock could otherwise get two holders. It also rejects an
// acquire of the internal locks under shard.OwnershipLockPrefix, which decide which replica serves each slot (shard) of
// the fast tier.
func checkRaftCommand(g *serverGroup, c *wire.Command) error {
	verb, names := RequiredAccess(c)
	if slices.ContainsFunc(names, func(name string) bool {
		return g.srv.local.GroupOf(name) != g.Group || verb == link.VerbAcquire && (shard.IsFast(name) || strings.HasPrefix(name, shard.OwnershipLockPrefix))
	}) {
		return fmt.Errorf("%w: %s of a name that does not belong in group %d", protocol.ErrMalformed, c.Op, g.Index)
	}
	return nil
}

// checkDuplicate reports whether a batch was already reported to the client as applied. If so, it counts a no-op batch.
func (cc *clientConn) checkDuplicate(g *serverGroup, batch uint64) bool {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	if batch > cc.appliedBatch[g.Index] {
		return false
	}
	cc.countNoopBatchLocked()
	return true
}

// countNoopBatchLocked counts a batch without effect, and closes the connection after too many in a row. The caller
// must hold srv.Mu.
func (cc *clientConn) countNoopBatchLocked() {
	if cc.noopBatches++; cc.noopBatches > MaxNoopBatches {
		cc.cancel(ErrNoopBatches)
	}
}
