package server

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A renewalProgress holds the numbers of the last queued and the last applied renewal of a client.
type renewalProgress struct{ queued, applied uint64 }

// schedulerWaitsPerRenewal is the number of times that a replica waits for a CPU between receiving and acknowledging a
// renewal.
const schedulerWaitsPerRenewal = 8

// enqueueRenewal adds a client's lease renewal to the next batch, which is proposed after a delay. The first renewal on
// a connection, and a renewal that follows a lost one, shorten the delay, because the client's own view of its lease
// may be about to expire. CPU starvation shortens it too, because the full delay leaves no slack for scheduling.
//
// renewal is the sequence number of the renewal. The number 0 only announces that the client is connected here.
func (p *proposer) enqueueRenewal(cc *clientConn, renewal uint64) {
	srv := p.srv
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	minDelay := srv.ElectionTimeout / 20
	delay := max(protocol.RenewalBatchDelay(cc.hello.TTL, srv.ElectionTimeout)-srv.Scheduling.Slack(schedulerWaitsPerRenewal), minDelay)
	group := p.Index        // of the Raft group that p proposes to
	client := cc.id.Replica // clients and replicas share one ID space
	if last := &cc.renewalProgress[group]; renewal > 0 {
		if last.queued == 0 || last.applied < last.queued {
			delay = minDelay
		}
		last.queued = renewal
	}
	deadline := srv.Uptime() + delay
	if p.pendingRenewals == nil {
		p.pendingRenewals = make(map[uint64]wire.Command)
		p.renewalTimer, p.renewalDeadline = srv.Clock.AfterFunc(delay, p.flushRenewals), deadline
	} else if deadline < p.renewalDeadline && p.renewalTimer.Stop() {
		p.renewalTimer, p.renewalDeadline = srv.Clock.AfterFunc(delay, p.flushRenewals), deadline
	}
	renewal = max(renewal, p.pendingRenewals[client].Renewal)
	p.pendingRenewals[client] = wire.Command{Op: wire.Renew, Replica: client, Epoch: cc.id.Epoch, Renewal: renewal}
}

// flushRenewals proposes the queued renewals.
func (p *proposer) flushRenewals() {
	srv := p.srv
	srv.Mu.Lock()
	renewals := slices.Collect(maps.Values(p.pendingRenewals))
	p.pendingRenewals = nil
	srv.local.Manager.CountForwardedRenewalsLocked(len(renewals))
	srv.Mu.Unlock()
	if !srv.TrackGoroutine() {
		return
	}
	defer srv.Goroutines.Done()
	for chunk := range slices.Chunk(renewals, limits.MaxBatchCommands) {
		p.ProposeCommands(chunk...)
	}
}
