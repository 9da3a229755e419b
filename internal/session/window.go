package session

import (
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// encodeAttempt returns the proposal for one attempt to send a batch, or nil if the attempt is left to an earlier batch.
//
// The state machine skips a batch that overtakes its predecessor, and all that follow it. Were they retransmitted one by
// one, each new batch would overtake a retransmission in turn, for as long as the load lasts. So a replica's oldest batch
// is retransmitted in one bundle with all later ones, which keeps their order.
func (g *Group) encodeAttempt(b *batch) []byte {
	m := g.manager
	m.Mu.Lock()
	var entries []wire.Entry
	switch inFlight := g.proposer.inFlight; {
	case !b.attempted || !m.sending.mayBundle:
		e := g.entryLocked(b)
		m.Mu.Unlock()
		return wire.AppendEntry(nil, &e)
	case inFlight[b.number] == b && inFlight[b.number-1] == nil:
		for _, number := range slices.Sorted(maps.Keys(inFlight)) {
			entries = append(entries, g.entryLocked(inFlight[number]))
		}
	}
	m.Mu.Unlock()
	encoded := make([][]byte, len(entries))
	for i := range entries {
		encoded[i] = wire.AppendEntry(nil, &entries[i])
	}
	switch len(encoded) {
	case 0:
		return nil
	case 1:
		return encoded[0]
	}
	return wire.AppendBundle(nil, encoded)
}

// samplePath keeps the group's window up to date. The caller must not hold Manager.Mu.
func (g *Group) samplePath(now time.Duration) {
	if m := g.manager; m.sending.mayBundle {
		g.window.Sample(now, func() time.Duration { return m.backend.RoundTrip(g.Index) })
	}
}

// windowOpenLocked reports whether another batch may be sent beside the given number. Batches beyond maxInFlight must be
// few enough in bytes and commands to be retransmitted as one bundle.
func (g *Group) windowOpenLocked(inFlight int) bool {
	m := g.manager
	if last := g.proposer.inFlight[g.proposer.lastBatch]; m.sending.keepOrder && last != nil && (!last.sent || last.skipped) {
		return false
	}
	if inFlight < m.sending.maxInFlight {
		return true
	}
	if !m.sending.mayBundle || !g.window.Due(m.Uptime(), inFlight) {
		return false
	}
	bytes, commands := 0, 0
	for _, b := range g.proposer.inFlight {
		bytes, commands = bytes+b.bytes, commands+len(b.commands)
	}
	return bytes < limits.MaxBatchBytes && commands < limits.MaxBatchCommands
}
