package discovery

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// This file refuses the instances of releases before d59d7776, which lack rules that this release relies on. Such an
// instance may run a cluster, so neither side may take the other for absent. See docs/design/discovery-wrong-lists.md.

// checkRelease completes the handshake of a new stream to address. It returns exchange.ErrOlderRelease if it refuses the
// instance there.
//
// The hello of d59d7776 is like that of the releases before it, so only a report tells them apart. This instance asks
// for one without sending its own, by which an older instance would adopt its cluster or found one with it.
func (in *Instance) checkRelease(ctx context.Context, address string, s *peer.Stream) error {
	if s.InstanceRevision() > 0 {
		return nil
	}
	defer context.AfterFunc(ctx, s.Close)()
	response, err := exchange.RoundTrip(s, exchange.Message{Report: new(report.Report)}) // all releases ignore a report without an address
	if err != nil || response.Report == nil || !response.Report.IsOfOlderRelease() {
		return err
	}
	_, _ = exchange.RoundTrip(s, in.refuseOlder(address)) // it is refused whether or not it learns why
	return exchange.ErrOlderRelease
}

// refuseOlder notes that the instance at address is of an older release, and returns the message for it. The report in
// that message shows that this instance runs, but offers no replica to follow, and agrees to nothing.
func (in *Instance) refuseOlder(address string) exchange.Message {
	in.mu.Lock()
	defer in.mu.Unlock()
	if address != "" { // an instance that is missing from its own list has no address, and takes no part
		in.state.NoteOlder(in.now(), address)
		in.noteFailureLocked(address, exchange.ErrOlderRelease)
		in.rollout.noteOutcome(address, outcomeMismatch, in.Uptime())
	}
	if rules.MeetsOlderWhileFounding(in.state, in.now()) {
		in.Log.Warn("an instance of an older release is running: giving up the new cluster", "address", address)
		in.state.GiveUpFounding()
		in.applyStateLocked()
	}

	r := in.reportLocked()
	r.Replica = nil
	r.Available = false
	r.CannotFound = true
	r.Obstacle = "another instance " + errs.OlderRelease + ": " + errs.UpgradeStep
	return exchange.Message{Report: r, ListsYou: in.state.List.Has(address), Refusal: r.Obstacle}
}
