package discovery

import (
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// askForLaterAnswer lets a new instance hear of a shared answer while a cached one lacks it. Nobody can call it yet, since
// it takes the address to listen at from its list.
func (in *Instance) askForLaterAnswer() {
	const maxAsked = 8 // keeps the traffic linear when many instances start at once
	in.mu.Lock()
	isDue := in.address == "" && in.list.Err == nil && in.list.AskedAt < timing.MaxAnswerAge
	in.mu.Unlock()
	if !isDue {
		return
	}
	if in.transport.Load() == nil {
		in.serveAt(nil)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.startExchangeLocked(in.searchLocked())
	if in.findReportLocked(func(r *report.Report) bool { return r.Quiet >= in.times.Settle }) != nil {
		for _, address := range in.list.Addresses[:min(maxAsked, len(in.list.Addresses))] { // the founder is among the first
			in.startExchangeLocked(address)
		}
	}
}
