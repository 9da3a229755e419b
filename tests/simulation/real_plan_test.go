package simulation

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
)

// Conditions of real replicas that last for the whole run. They are no faults, so they excuse nothing.
const (
	slowNames         feature = "slow name servers"
	severalRecords    feature = "several records" // a name also has records that are silent, refuse, or lead to a proxy without a host
	longPaths         feature = "long round trips"
	narrowPaths       feature = "little bandwidth"
	proxies           feature = "proxies" // they accept early and buffer
	idleTimeouts      feature = "idle timeouts"
	newAddresses      feature = "new addresses" // a replica has another IP address after each restart
	frequentSnapshots feature = "frequent snapshots"
	largeState        feature = "large state"
	manyGroups        feature = "many groups"
	byPeers           feature = "Peers"
	membersFirst      feature = "Members before Peers"
	formerCluster     feature = "former cluster" // another one ran at the same addresses, and its disks still exist
)

// Events of real replicas.
const (
	badNames     feature = "bad name servers" // they fail, hang or are stale
	congestion   feature = "congestion"       // the round trips of one replica take up to eight election timeouts
	swallow      feature = "swallow"          // a proxy forgets open connections
	reuseAddress feature = "reuse address"    // that of a stopped replica passes to a replica of another cluster
	stuckDisk    feature = "stuck disk"
	loseDisk     feature = "lose disk"
	oldDisk      feature = "old disk" // a disk that was replaced, or one of a former cluster, is attached for a while
	throttle     feature = "throttle"
	damage       feature = "damaged directory"
	resize       feature = "resize"    // from five replicas to three, and back
	wrongDir     feature = "wrong Dir" // all replicas are deployed on empty directories, and rolled back
)

// realOdds are those of the simulated log, without the events that only it has.
var realOdds = append(slices.DeleteFunc(slices.Clone(odds), func(o featureOdds) bool {
	return slices.Contains([]feature{lag, lagThenCut, badLog, changeMembers, fullLink, observeLeader, nestedDo, outageClaim}, o.feature)
}), []featureOdds{
	{slowNames, .3, 0}, {severalRecords, .25, 0}, {longPaths, .3, 0}, {narrowPaths, .3, 0}, {proxies, .5, 0}, {idleTimeouts, .4, 0},
	{newAddresses, .3, 0}, {frequentSnapshots, .5, 0}, {largeState, .4, 0}, {manyGroups, .04, 0},
	{byPeers, .65, 0}, {membersFirst, .3, 0}, {formerCluster, .3, 0},

	{badNames, .3, 3}, {swallow, .5, 3}, {reuseAddress, .25, 3}, {stuckDisk, .15, 2}, {loseDisk, .3, 3}, {oldDisk, .3, 3}, {throttle, .1, 2},
	{congestion, .15, 2},
	{damage, 0, 0}, {resize, 0, 0}, {wrongDir, 0, 0}, // see addMaintenance
}...)

// newRealPlan returns a plan for real replicas. The TTL is the default of ten election timeouts.
func newRealPlan(seed uint64) *Plan {
	d := newDice(seed, "real plan")
	p := &Plan{Seed: seed, Replicas: pick(d, 3, 3, 5), Groups: 1, Election: pick(d, 300*time.Millisecond, time.Second, time.Second, 4*time.Second)}
	p.TTL = 10 * p.Election
	p.drawFeatures(d, realOdds)
	if !p.has(proxies) {
		p.without(idleTimeouts, swallow)
	}
	if p.beginsBelow(10) { // these releases have no Peers
		p.without(byPeers, loseDisk)
	}
	if !p.has(byPeers) || p.has(coldStart) || p.has(upgrade) {
		p.without(membersFirst)
	}
	if !p.has(frequentSnapshots) {
		p.without(largeState)
	}
	p.Reconnect = 2*p.base() + p.lookupDelay() + 4*p.roundTrip()
	if !p.has(coldStart) {
		p.WarmUp = 10*p.base() + 2*p.lookupDelay()
	}
	p.drawEvents(d, realOdds)
	if p.has(groups) && p.has(manyGroups) {
		p.Groups = 32
	}
	p.addMaintenance(newDice(seed, "maintenance"))
	p.addBursts(newDice(seed, "bursts"))
	p.addSlotLinks(newDice(seed, "slot links"))
	p.addSpread(newDice(seed, "spread"))
	p.Prelude = 2 * p.recoveryTime()
	return p
}

// addMaintenance adds what an operator may do to directories and options. It has dice of its own, so the rest of a seed's plan
// stays the same.
func (p *Plan) addMaintenance(d dice) {
	listed := p.has(byPeers) && !p.has(upgrade) && !p.has(illReplicas)
	for _, o := range []struct {
		feature  feature
		chance   float64
		possible bool
	}{
		{damage, .25, !p.has(illReplicas)},
		{resize, .5, listed && p.Replicas == 5},
		{wrongDir, .12, listed && !p.has(wallJump)},
	} {
		if d.chance(o.chance) && o.possible {
			p.Features = append(p.Features, o.feature)
			p.Events = append(p.Events, Event{o.feature, p.WarmUp + d.upTo(p.Span-p.WarmUp), 0, d.Uint64()})
		}
	}
}

// grace is for how long a cluster that replaces another grants nothing, even without a backup.
func (p *Plan) grace() time.Duration {
	if p.has(byPeers) {
		return max(p.TTL, quorumlock.DefaultSessionTTL)
	}
	return 0
}

// base is the unit of the transport's timeouts: see docs/design/network.md.
func (p *Plan) base() time.Duration { return max(p.Election, time.Second) }

// ifOn returns one of the values if a feature is on, and otherwise zero.
func ifOn[T any](p *Plan, f feature, values ...T) (v T) {
	if p.has(f) {
		v = pick(newDice(p.Seed, string(f)), values...)
	}
	return v
}

func (p *Plan) lookupDelay() time.Duration {
	return ifOn(p, slowNames, 700*time.Millisecond, 3*time.Second)
}

// roundTrip is within the limits of docs/design/network.md.
func (p *Plan) roundTrip() time.Duration {
	longest := p.Election / 5
	if p.has(fastTier) || p.has(illReplicas) { // these leases have no room for more
		longest = p.Election / 10
	}
	if p.has(electionTimeouts) { // some replicas have half of it
		longest /= 2
	}
	return max(ifOn(p, longPaths, p.Election/20, longest, longest), 500*time.Microsecond)
}

// bandwidth is that of each host, in bytes a second.
func (p *Plan) bandwidth() int { return ifOn(p, narrowPaths, 400<<10, 1<<20) }

// stateSize is by how many bytes the snapshots of all groups together are padded. The engine sends them in chunks of 2 MiB.
func (p *Plan) stateSize() int { return ifOn(p, largeState, 3<<20, 5<<20) }

// transferTime is how long a host takes to send or receive the whole state.
func (p *Plan) transferTime() time.Duration {
	if p.bandwidth() == 0 {
		return 0
	}
	return time.Duration(p.stateSize()) * time.Second / time.Duration(p.bandwidth())
}
