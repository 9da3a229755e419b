package main

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// A plan says how much is measured. Every loop of the program is bounded by it.
type plan struct {
	short        bool
	limit        time.Duration // for the whole run, compilation apart
	rounds       int           // in each, every system has its turn
	groupRounds  int           // the same, for each number of Raft groups
	callers      []int
	callersSet   bool          // by -callers, for all systems
	turn         time.Duration // one system's turn with many callers
	lone         time.Duration // with one caller, or one name
	floor        time.Duration
	listed       []int         // locks to be listed, in growing order
	readKeys     int           // of a spread, to be read on an instance and from a client
	share        int           // locks that one replica of five processes holds
	fast         int           // the same, of the fast tier
	leave        time.Duration // how long the others work while an owner of slots shuts down
	idle         time.Duration
	groups       []int // Raft groups
	idleGroups   []int // more of them, whose cost is the point
	deaths       int   // of leaders, and as many of holders
	clients      int   // of the service, in so many processes
	moreClients  int   // only at rest
	crowds       int
	kept         int           // locks that they hold
	keptInDeaths int           // the same, at most, while replicas die
	rate         float64       // acquires and releases a second of the service, at which systems are compared
	rates        []float64     // those through which the mix rises
	offer        time.Duration // how long one rate is offered
	mixOffer     time.Duration // the same, in the mix job
	warmUp       time.Duration // how long clients use the fast tier before they count as warm
	recovery     time.Duration // how long the sustained rate follows an overload
	death        time.Duration // how long a rate is offered while a replica dies
	hold         time.Duration // how long idle holders are measured
	coldRate     float64       // operations a second with which clients begin to use the fast tier
	surgeClients int
	surgeRates   []float64 // those through which their load rises to its peak
	burstRate    float64   // operations a second in a burst
	burstCrowds  int       // the processes of its clients
	zoneRate     float64   // acquires a second while the replicas are apart
	zoneRounds   int       // at lightZoneRate
	busy         busyPlan
	healing      healingPlan
	spread       spreadPlan
	spreadCost   spreadCostPlan
	spreadLoad   spreadLoadPlan
	router       routerPlan
	cron         cronPlan

	replicasHavePriority bool // the processes of clients get a lower priority for the CPU

	instanceCallers     []int // in five processes together
	instanceWaiters     []int // the same, for one lock
	extraInstanceRounds int   // of the strict tier with few callers

	baselineRounds int // pairs of turns, for each figure that is compared with the baseline
	baselineTurn   time.Duration
}

// wantLocks is the number of locks that the goals speak of.
const wantLocks = 2_000_000

func fullPlan() plan {
	return plan{
		limit: 60 * time.Minute, rounds: 3, groupRounds: 2, callers: []int{1, 64, 512, 2000, 8000},
		turn: 2 * time.Second, lone: 1500 * time.Millisecond, floor: 500 * time.Millisecond,
		share: 100_000, fast: wantFast, leave: 2 * time.Second, idle: 5 * time.Second, groups: []int{1, 2, 4}, idleGroups: []int{16, 64}, deaths: 20,
		clients: wantClients, moreClients: 10_000, crowds: 4, kept: wantLocks, keptInDeaths: 100_000,
		rate: wantOperations, rates: []float64{500, 2000, 4500, 9000, 13_500, wantOperations, 24_000, 32_000},
		offer: 5 * time.Second, mixOffer: 2 * time.Second, warmUp: 22 * time.Second, recovery: 7 * time.Second, death: 12 * time.Second, hold: 10 * time.Second,
		coldRate: 4500, surgeClients: 300, surgeRates: []float64{9000, 13_500, 18_000, 24_000, 32_000, 42_000, 56_000, 75_000}, zoneRate: 2700, zoneRounds: 5,
		burstRate: wantOperations, burstCrowds: 60,
		busy:            fullBusyPlan(),
		healing:         fullHealingPlan(),
		spread:          fullSpreadPlan(),
		spreadCost:      fullSpreadCostPlan(),
		spreadLoad:      fullSpreadLoadPlan(),
		router:          fullRouterPlan(),
		cron:            cronPlan{pods: []int{3, 30}, period: 12 * time.Second, periods: 8},
		listed:          []int{20_000, 200_000, wantLocks},
		readKeys:        wantReadKeys,
		instanceCallers: []int{replicas, fewInstanceCallers, goalCallers}, extraInstanceRounds: 8,
		instanceWaiters: []int{replicas, fewInstanceCallers},
		baselineRounds:  41, baselineTurn: 240 * time.Millisecond,
	}
}

// shortPlan takes about four minutes: it has only the sizes that the goals need, and of
// those that take too long, smaller ones.
func shortPlan() plan {
	return plan{
		short: true, limit: 6 * time.Minute, rounds: 2, groupRounds: 1, callers: []int{512, 2000},
		turn: 400 * time.Millisecond, lone: 250 * time.Millisecond, floor: 150 * time.Millisecond,
		share: 50_000, fast: 100_000, leave: time.Second, idle: 1200 * time.Millisecond, groups: []int{1, 4}, deaths: 1,
		clients: 60, moreClients: 120, crowds: 2, kept: 6000, keptInDeaths: 6000,
		rate: 1200, rates: []float64{1200},
		offer: 400 * time.Millisecond, mixOffer: 400 * time.Millisecond, warmUp: time.Second, recovery: 600 * time.Millisecond, death: 1500 * time.Millisecond, hold: time.Second,
		coldRate: 1200, surgeClients: 20, surgeRates: []float64{1200}, zoneRate: 300, zoneRounds: 2,
		burstRate: 1200, burstCrowds: 2,
		busy:            shortBusyPlan(),
		healing:         shortHealingPlan(),
		spread:          shortSpreadPlan(),
		spreadCost:      shortSpreadCostPlan(),
		spreadLoad:      shortSpreadLoadPlan(),
		router:          shortRouterPlan(),
		cron:            cronPlan{pods: []int{3, 8}, period: 3 * time.Second, periods: 2},
		listed:          []int{2000, 20_000},
		readKeys:        5000,
		instanceCallers: []int{fewInstanceCallers, goalCallers},
		instanceWaiters: []int{fewInstanceCallers},
		baselineRounds:  7, baselineTurn: 150 * time.Millisecond,
	}
}

// strictPart is the load of the service without its fast operations.
func (p *plan) strictPart() amount { return amount{rate: math.Round(p.rate * (1 - fastShare))} }

// warm is how long a turn runs before it is measured: until each caller has had
// some turns, however many they are.
func (p *plan) warm(callers int) time.Duration {
	base := 100 * time.Millisecond
	if !p.short {
		base = 300 * time.Millisecond
	}
	return base + time.Duration(callers)*15*time.Microsecond
}

// asks tells whether a system has a turn with so many callers. The short plan asks
// for what the goals compare: everyone at 2,000, and etcd where it is at its best.
func (p *plan) asks(system string, callers int) bool {
	return !p.short || p.callersSet || system == etcdName || callers == slices.Max(p.callers)
}

// counts says that deaths are fewer than the goal speaks of.
func (p *plan) counts(deaths int) string {
	if deaths >= 20 {
		return ""
	}
	return fmt.Sprintf("%d deaths; without -short 20", deaths)
}
