package simulation

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A feature is a kind of caller, call or fault that a seed turns on or off. A run with all of them would hide faults:
// one that needs a quiet cluster, or a long queue, is seen only if the features that disturb it are off.
type feature string

// Callers and calls.
const (
	replicaCallers   feature = "replica callers"
	clients          feature = "clients"
	identities       feature = "identities"
	numbered         feature = "numbered sessions"
	unnumbered       feature = "unnumbered sessions"
	strictTier       feature = "strict tier"
	fastTier         feature = "fast tier"
	manyNames        feature = "many names"
	shared           feature = "shared"
	counted          feature = "counted"
	sets             feature = "sets of names"
	maxHolds         feature = "MaxHold"
	minHolds         feature = "MinHold"
	lockDelays       feature = "LockDelay"
	lingering        feature = "Linger"
	longHolds        feature = "long holds"
	naps             feature = "naps" // clients pause for so long that their sessions in slots are dormant beyond their trust
	ownSessions      feature = "own sessions"
	holdCalls        feature = "calls about holds"
	tags             feature = "tags"
	quotas           feature = "quotas"
	groups           feature = "groups"
	clockRates       feature = "clock rates"
	electionTimeouts feature = "unequal election timeouts"
	coldStart        feature = "cold start"
	slowAuthorize    feature = "slow Authorize"
	upgrade          feature = "upgrade" // replicas begin as an earlier release; see chooseRelease
	storm            feature = "storm"   // three times as many events
)

// Events. Each is a feature too.
const (
	moveLeader    feature = "move leader"
	cut           feature = "cut"
	mute          feature = "mute"
	lag           feature = "lag"
	apart         feature = "apart" // a replica reaches the leader, but not the owners of slots
	lagThenCut    feature = "lag and cut"
	freeze        feature = "freeze"
	suspend       feature = "suspend"
	wallJump      feature = "wall clock jump"
	badLog        feature = "bad log"
	stopReplica   feature = "stop replica"
	moveSlots     feature = "move slots"
	changeMembers feature = "change members"
	stopClient    feature = "stop client"
	takeOver      feature = "take over"
	breakLink     feature = "break link"
	badLink       feature = "bad link"
	strayAddress  feature = "stray address"
	stopHosted    feature = "stop hosted caller"
	badRequests   feature = "bad requests"
	force         feature = "force"
	operate       feature = "operate"
	hotLoop       feature = "hot loop"
	recreate      feature = "re-create"
	restore       feature = "restore"
	illReplicas   feature = "ill replicas" // one or two of five are dead, frozen or cut off
	shutdowns     feature = "shutdowns"    // replicas shut down while others stop, start or crash
	longOutage    feature = "long outage"  // a client that watches is cut off until its clients of slots are retired
	starve        feature = "starve"       // the goroutines of a process wait long for a processor
)

// featureOdds say how likely a feature is on, and for an event how often it happens at most.
type featureOdds struct {
	feature feature
	chance  float64
	most    int
}

var odds = []featureOdds{
	{replicaCallers, .6, 0}, {clients, .45, 0}, {identities, .35, 0}, {numbered, .45, 0}, {unnumbered, .4, 0},
	{strictTier, .75, 0}, {fastTier, .55, 0}, {manyNames, .3, 0}, {shared, .5, 0}, {counted, .3, 0}, {sets, .25, 0},
	{maxHolds, .2, 0}, {minHolds, .2, 0}, {lockDelays, .35, 0}, {lingering, .35, 0}, {longHolds, .5, 0},
	{ownSessions, .4, 0}, {holdCalls, .25, 0}, {tags, .75, 0}, {quotas, .2, 0}, {groups, .25, 0}, {clockRates, .3, 0},
	{electionTimeouts, .1, 0}, {coldStart, .1, 0}, {storm, .2, 0}, {slowAuthorize, .12, 0}, {upgrade, .04, 0},

	{moveLeader, .2, 4}, {cut, .2, 3}, {mute, .1, 2}, {lag, .15, 3}, {freeze, .12, 2}, {suspend, .08, 2}, {wallJump, .08, 2},
	{badLog, .2, 2}, {stopReplica, .35, 3}, {changeMembers, .08, 2}, {stopClient, .5, 4}, {breakLink, .4, 6}, {badLink, .25, 3},
	{strayAddress, .25, 0}, {stopHosted, .5, 4}, {badRequests, .65, 4}, {force, .25, 8}, {operate, .15, 8}, {hotLoop, .08, 1},
	{moveSlots, .2, 6}, {takeOver, .3, 2}, {apart, .35, 3}, {recreate, .12, 2}, {restore, .08, 1}, {lagThenCut, .15, 3},
	{illReplicas, 0, 0}, // see addIllness
	{shutdowns, 0, 0},   // see addShutdowns
	{longOutage, 0, 0},  // drawn last
	{starve, 0, 0},      // see addStarvation
	{fullLink, 0, 0},    // see addFullLinks
	{naps, 0, 0},        // drawn last

	{observeLeader, 0, 0}, {nestedDo, 0, 0}, {outageClaim, 0, 0}, // see addContracts
	{bursts, 0, 0}, {longerPath, 0, 0}, // see addBursts
	{idleHolder, 0, 0}, {earlyBreak, 0, 0}, // see addSlotLinks
	{spreads, 0, 0}, // see addSpread
}

// A Plan is all that a seed decides before the run. What each caller asks for comes from a random stream of its own.
type Plan struct {
	Seed          uint64
	Features      []feature
	Replicas      int
	Groups        int
	FirstLevel    byte          // with upgrade, the feature level of the release that the replicas begin as
	UpgradeAt     time.Duration // how long after the warm-up all replicas are stopped for the upgrade, or 0 if they are upgraded one by one
	Election, TTL time.Duration // the longest election timeout, and the default TTL
	WarmUp        time.Duration // callers and faults begin after it: the cluster has its feature level then
	Prelude       time.Duration // before the run, for what earlier deployments leave behind
	Reconnect     time.Duration // how long replicas may take to connect once a fault has ended
	Span          time.Duration // callers and faults begin nothing after it
	MinReady      time.Duration // minReadySeconds of a Deployment
	Names         []string
	Events        []Event
	Rounds        [][]Event `json:",omitempty"` // with changingLoads, in place of Events; At counts from the start of a round
}

// An Event is a fault or an operator's act. Its Seed decides whom it hits, and how.
type Event struct {
	Kind    feature
	At, For time.Duration
	Seed    uint64
}

// releasedLevels are the feature levels of the releases a7f6501, cee3eef, 0652077 and 6691710f. The later ones have level 11 too.
var releasedLevels = []byte{3, 8, 10, 11}

// quotaHolds is the bound of every quota.
const quotaHolds = 2

func newPlan(seed uint64) *Plan {
	d := newDice(seed, "plan")
	p := &Plan{Seed: seed, Replicas: pick(d, 3, 3, 5), Groups: 1, Election: pick(d, 200*time.Millisecond, 300*time.Millisecond)}
	p.TTL = p.Election * pick[time.Duration](d, 5, 7, 10)
	p.drawFeatures(d, odds)
	if !p.has(coldStart) {
		p.WarmUp = time.Second
	}
	p.drawEvents(d, odds)
	p.addContracts(newDice(seed, "contracts"))
	p.addFullLinks(newDice(seed, "full links"))
	p.addBursts(newDice(seed, "bursts"))
	p.addSlotLinks(newDice(seed, "slot links"))
	p.addSpread(newDice(seed, "spread"))
	return p
}

func (p *Plan) drawFeatures(d dice, odds []featureOdds) {
	for _, o := range odds {
		if o.chance > 0 && d.chance(o.chance) {
			p.Features = append(p.Features, o.feature)
		}
	}
	if p.has(upgrade) {
		ownDice := newDice(p.Seed, "upgrade")
		p.FirstLevel = pick(ownDice, releasedLevels...)
		if p.beginsBelow(10) || p.beginsBelow(wire.FloorVersion) && ownDice.chance(.5) {
			p.UpgradeAt = 2*p.TTL + ownDice.upTo(3*p.TTL)
			p.without(changeMembers) // a replica that is being added would miss the upgrade
		}
		if p.beginsBelow(8) { // only replicas can lock until the upgrade
			p.without(identities).needOne(d, replicaCallers)
		}
		if p.beginsBelow(10) { // no numbers or cluster id, and a restart does not free fast locks at once
			p.without(fastTier, numbered, unnumbered, strayAddress, recreate, restore)
		}
		p.without(stopReplica, clients)
		p.Features = append(p.Features, stopReplica, clients)
		p.needOne(d, strictTier)
	}
	p.needOne(d, replicaCallers, clients, identities, numbered, unnumbered)
	p.needOne(d, strictTier, fastTier)
	p.addIllness(newDice(p.Seed, "illness"))
	p.addShutdowns(newDice(p.Seed, "shutdowns"))
	if p.has(recreate) || p.has(restore) {
		// A new cluster takes its first token from the wall clock. Nor can it know which of two running processes had an identity last.
		p.without(wallJump, changeMembers, takeOver)
	}
}

func (p *Plan) drawEvents(d dice, odds []featureOdds) {
	p.Span = p.WarmUp + 7*p.TTL
	if p.has(illReplicas) {
		p.Events = append(p.Events, Event{illReplicas, p.WarmUp + p.TTL/2, p.Span - p.WarmUp, d.Uint64()})
	}
	if p.has(shutdowns) {
		p.Events = append(p.Events, Event{shutdowns, p.WarmUp + p.TTL/2, p.Span - p.WarmUp, d.Uint64()})
	}
	if p.has(groups) {
		p.Groups = 3
	}
	p.chooseNames(d)
	for _, o := range odds {
		if o.most == 0 || !p.has(o.feature) {
			continue
		}
		n := 1 + d.IntN(o.most)
		if (p.has(storm) || p.has(upgrade)) && o.most > 1 && o.feature != changeMembers && o.feature != recreate {
			n *= 3
		}
		for range n {
			p.Events = append(p.Events, Event{o.feature, p.WarmUp + d.upTo(p.Span-p.WarmUp), d.upTo(pick(d, p.Election, p.TTL, 2*p.TTL)), d.Uint64()})
		}
	}
	for i := range p.Events { // faults of the edges mostly need two events at once
		if other := pick(d, p.Events...); d.chance(.4) {
			p.Events[i].At = other.At + d.upTo(pick(d, other.For/8+1, other.For))
		}
	}
	p.addStarvation(newDice(p.Seed, "starvation"))
	if p.has(clients) && p.has(fastTier) && newDice(p.Seed, "naps").chance(.4) {
		p.Features = append(p.Features, naps)
	}
	if d := newDice(p.Seed, "long outage"); p.has(clients) && p.has(fastTier) && d.chance(.1) {
		p.Features = append(p.Features, longOutage)
		p.Events = append(p.Events, Event{longOutage, p.WarmUp + d.upTo(p.Span-p.WarmUp), (2*limits.SlotIdleElectionTimeouts + 5) * p.Election, d.Uint64()})
	}
}

// withoutClusterFaults turns off the faults that would excuse any loss.
func (p *Plan) withoutClusterFaults() {
	p.without(cut, mute, lag, apart, lagThenCut, freeze, suspend, badLog, stopReplica, changeMembers, recreate, restore,
		congestion, swallow, reuseAddress, stuckDisk, loseDisk, oldDisk, throttle)
}

// without turns features off, and leaves the rest of the plan as it is.
func (p *Plan) without(off ...feature) *Plan {
	p.Features = slices.DeleteFunc(p.Features, func(f feature) bool { return slices.Contains(off, f) })
	p.Events = slices.DeleteFunc(p.Events, func(e Event) bool { return !p.has(e.Kind) })
	if !p.has(groups) {
		p.Groups = 1
	}
	if some := slices.DeleteFunc(slices.Clone(p.Names), func(name string) bool {
		return isFast(name) && !p.has(fastTier) || !isFast(name) && !p.has(strictTier) || isPool(name) && !p.has(counted)
	}); len(some) > 0 {
		p.Names = some
	}
	return p
}

// joinerID returns the id of the replica that a change of the members adds. No two have the same.
func (p *Plan) joinerID(e Event) uint64 {
	const first, drawn = 100, 60_000 // an id is also a port
	at := slices.Index(p.Events, e)
	if slices.ContainsFunc(p.Events[:at], func(x Event) bool { return x.Kind == changeMembers && x.Seed%drawn == e.Seed%drawn }) {
		return first + drawn + uint64(at)
	}
	return first + e.Seed%drawn
}

func isPool(name string) bool { return strings.HasSuffix(name, "pool") }

func (p *Plan) has(f feature) bool { return slices.Contains(p.Features, f) }

// beginsBelow reports whether the cluster lacks a feature level until it is upgraded.
func (p *Plan) beginsBelow(level byte) bool { return p.has(upgrade) && p.FirstLevel < level }

func (p *Plan) needOne(d dice, of ...feature) {
	if !slices.ContainsFunc(of, p.has) {
		p.Features = append(p.Features, pick(d, of...))
	}
}

// chooseNames picks few names, so that callers meet. Those that end in "pool" are counted locks.
func (p *Plan) chooseNames(d dice) {
	for _, tier := range []struct {
		feature feature
		prefix  string
	}{{strictTier, ""}, {fastTier, "fast/"}} {
		if !p.has(tier.feature) {
			continue
		}
		n := 1 + d.IntN(3)
		if p.has(manyNames) {
			n = 8
		}
		for range n {
			p.Names = append(p.Names, fmt.Sprint(tier.prefix, "n", len(p.Names), "-", d.IntN(100)))
		}
		if p.has(counted) {
			p.Names = append(p.Names, tier.prefix+"pool")
		}
	}
}

// dice are a random stream. Each goroutine has its own, so the order in which they run does not change what they draw.
type dice struct{ *rand.Rand }

func newDice(seed uint64, purpose string) dice {
	h := fnv.New64a()
	h.Write([]byte(purpose))
	return dice{rand.New(rand.NewPCG(seed, h.Sum64()))}
}

func (d dice) fork() dice            { return dice{rand.New(rand.NewPCG(d.Uint64(), d.Uint64()))} }
func (d dice) chance(p float64) bool { return d.Float64() < p }
func (d dice) upTo(limit time.Duration) time.Duration {
	return 1 + time.Duration(d.Int64N(int64(limit)))
}

func pick[T any](d dice, of ...T) T { return of[d.IntN(len(of))] }
