package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// settlingTime is for how many election timeouts a cluster must have been healthy before a call that may not get ErrNoQuorum.
const settlingTime = 2

// silenceTime is for how many election timeouts a caller may stay with a replica that has crashed.
const silenceTime = 4

// noOverload: no plan overloads a cluster, so admission control refuses no call, unless a process is starved of CPU.
func (k *checker) noOverload() {
	for _, c := range k.Calls {
		// A starved process has a real queue. The fault of a mild delay is that it moves slots.
		isStarved := func(f *Fault) bool {
			return (f.Kind == starve || f.Kind == throttle || f.Kind == moveSlots && strings.Contains(f.Note, " waits ")) &&
				f.From <= c.To && c.From <= f.To+settlingTime*k.Plan.Election // the caller learns of its end from later batches
		}
		if c.Overload && !slices.ContainsFunc(k.Faults, isStarved) {
			k.report("%v", c)
		}
	}
}

// noFalseOutage: a healthy cluster is not blamed, however short the deadline of a call is.
func (k *checker) noFalseOutage() {
	for _, c := range k.Calls {
		if !c.NoQuorum {
			continue
		}
		// A lost hold keeps its error, which describes the time of the loss.
		if i := slices.IndexFunc(k.Claims, func(h *Claim) bool { return h.Outcome == lost && h.Life == c.Life && h.Err == c.Err }); i >= 0 {
			c.From = min(c.From, k.Claims[i].Until)
		}
		if strings.Contains(c.Err, "expired in one Raft group") { // a new leader of another group gives the client a whole lease
			c.From -= k.Plan.longestTTL()
		}
		if k.healthyFor(c) {
			k.report("%v", c)
		}
	}
}

// healthyFor reports whether the cluster, the caller and the slot were well from the settling time before a call until its end.
func (k *checker) healthyFor(c APICall) bool {
	from, caller := c.From-settlingTime*k.Plan.Election, k.lives[c.Life]
	from -= 4 * k.Plan.transferTime() // as in recoveryTime: a replica that receives a snapshot cannot serve
	claim := &Claim{Life: c.Life, Name: c.Name, Slot: shard.SlotOf(c.Name)}
	if caller.Ended != 0 && caller.Ended <= c.To || k.disturbed(claim, from, c.To, wallJump, badNames, slotMoved) {
		return false
	}
	if k.Plan.has(discovery) {
		wasMisled := slices.ContainsFunc(k.Faults, func(f *Fault) bool { return f.Kind == misledFounding && f.From < c.From })
		if wasMisled && caller.Kind == kindClient { // it must stay with a cluster that has yielded until its lease ends
			from -= k.Plan.TTL
		}
		return !k.disturbed(claim, c.From-detectionTime*k.Plan.Election, c.To, scale, rollingUpdate, badList, lateListing) &&
			slices.ContainsFunc(k.Polls, func(p *Poll) bool { return p.Problem == "" && p.From <= from && c.To <= p.To })
	}
	for _, f := range k.Faults { // a client waits a TTL for its own cluster, and counts that only while it reaches the new one
		if (f.Kind == recreate || f.Kind == restore) && caller.Kind != kindReplica && f.From <= c.To &&
			from <= k.calmFor(claim, f.To, k.Plan.longestTTL()+2*time.Second, slotMoved) {
			return false
		}
	}
	ready := 0
	for _, l := range k.Lives {
		if l.Kind == kindReplica && l.Exit == byCrash && l.Ended <= c.To && c.From <= l.Ended+k.Plan.atMost(silenceTime*k.Plan.Election) {
			return false
		}
		if l.Kind == kindReplica && l.Ready != 0 && l.Ready <= from && (l.Ended == 0 || l.Ended > c.To) {
			ready++
		}
	}
	return ready >= k.Plan.Replicas
}
