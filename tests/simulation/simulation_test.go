package simulation

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// historyVar names a saved history, which a test then checks in place of playing seeds.
const historyVar = "QUORUMLOCK_HISTORY"

// withoutVar lists features, with commas, that are off in every seed: to learn which of them a failure needs.
const withoutVar = "QUORUMLOCK_WITHOUT"

func TestSimulation(t *testing.T) {
	t.Parallel()
	simulate(t, testenv.Sized(t, 38, 10), play, newPlan, append(callCases(kindReplica, kindClient), idleThroughFault, unnumberedRenewed,
		string(earlyBreak), keyMoved, balanceAfterFault)...)
}

// With this seed, a new replica is cut off for long before it is added. It must then become ready at once.
func TestReplicaIsReadySoonAfterItsFirstContact(t *testing.T) {
	t.Parallel()
	reportViolations(t, play(t, newPlan(1799462261932163832)))
}

func TestRealReplicas(t *testing.T) {
	besideSimulatedLogs(t)
	simulate(t, testenv.Sized(t, 12, 3), func(t *testing.T, p *Plan) *History { return playOn(t, newRealPlatform, p) }, newRealPlan, balanceAfterFault)
}

// coveringSeeds take the place of the first seeds of TestInstances, which are the ones that always run.
var coveringSeeds = map[uint64]uint64{1: 963, 2: 2915, 3: 163, 4: 4655}

func TestCoveringSeedsHaveAllFeatures(t *testing.T) {
	covered := []feature{groups} // left to the soak
	for _, seed := range coveringSeeds {
		covered = append(covered, newInstancesPlan(seed).Features...)
	}
	for _, c := range singleEventCases {
		covered = append(covered, c.features...)
	}
	for _, o := range instanceOdds {
		require.Contains(t, covered, o.feature)
	}
	require.Subset(t, covered, singleEvents)
}

// Even seeds play a Deployment. Of the others, half play a single event, and half play events that overlap.
func TestInstances(t *testing.T) {
	besideSimulatedLogs(t)
	simulate(t, testenv.Sized(t, len(coveringSeeds), 1), playInstances, func(seed uint64) *Plan {
		seed = cmp.Or(coveringSeeds[seed], seed)
		draw := newDeploymentPlan
		switch seed % 4 {
		case 1:
			draw = newSingleEventPlan
		case 3:
			draw = func(seed uint64) *Plan { return newInstancesPlan(seed).addOperator() }
		}
		p := draw(seed)
		p.Features = append(p.Features, fullMinute)
		return p
	}, append(callCases(kindInstance), keyMoved, keyLost, balanceAfterFault, balanceOfNewList)...)
}

// TestDeployments plays each goal of a Deployment once.
func TestDeployments(t *testing.T) {
	besideSimulatedLogs(t)
	const shortCases = 8
	for i, c := range []struct {
		name     string
		pods     int
		features []feature
		events   []feature
	}{
		{"one pod", 1, []feature{wrongImage}, []feature{crashes, singletonRestarts, rollingUpdate}},
		{"two pods", 2, []feature{lacksLibrary}, []feature{standbyRestarts, singletonRestarts, standbyNodeDies}},
		{"restart in a crash loop", 2, []feature{secondFault}, []feature{crashes}},
		{"no Shutdown", 2, nil, []feature{withoutShutdown}},
		{"restart beside a dead node", 3, []feature{secondFault}, []feature{singletonNodeDies}},
		{"hang", 2, []feature{fastTier}, []feature{hangs}},
		{"surge", 4, []feature{fastTier}, []feature{crashesTogether}},
		{"nine pods on three nodes", 9, []feature{threeNodes}, []feature{standbyNodeDies}},
		{"the voter of two keeps crashing", 2, nil, []feature{voterCrashLoop}},
		{"the voter of two keeps restarting empty", 2, []feature{noVolume}, []feature{voterCrashLoop, founderCrashLoop}},
		{"three crash in turn", 3, []feature{staysListed}, []feature{crashesInTurn}},
		{"three restart empty", 3, []feature{noVolume}, []feature{crashesInTurn}},
		{"five restart empty", 5, []feature{noVolume}, []feature{crashesInTurn}},
		{"a node dies in an update", 3, nil, []feature{nodeDiesInUpdate}},
		{"no Shutdown of two behind caches", 2, []feature{twoCaches}, []feature{withoutShutdown}},
		{"no Shutdown of three behind caches", 3, []feature{twoCaches}, []feature{withoutShutdown}},
		{"the signal's context", 1, []feature{signalContext}, []feature{rollingUpdate}},
		{"no witness", 3, []feature{staysListed}, []feature{majorityRestarts, restartWithJoin}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if testing.Short() && (c.pods > 2 || i >= shortCases) {
				t.Skip("too slow for -short")
			}
			p := deploymentOf(testenv.Seed(t)*1000+uint64(i), c.pods, slices.Concat(c.features, c.events)...)
			p.MinReady = 10 * time.Second
			d := newDice(p.Seed, "events")
			for _, kind := range c.events {
				e := Event{Kind: kind, For: 20 * time.Second, Seed: d.Uint64()}
				if kind == standbyRestarts || kind == singletonRestarts {
					e.For = d.upTo(quickRestart)
				}
				p.Events = append(p.Events, e)
			}
			reportViolations(t, playInstances(t, p))
		})
	}
}

// With these seeds, one pod runs 1.5 times as long as the others before its second crash. It must not get the only vote.
func TestPodsCrashInTurnInTheirFirstMinute(t *testing.T) {
	testenv.SkipSlow(t)
	besideSimulatedLogs(t)
	for _, seed := range []uint64{5, 15} {
		p := deploymentOf(seed, 3, staysListed, crashesInTurn)
		p.Events = []Event{{Kind: crashesInTurn, Seed: seed}}
		reportViolations(t, playInstances(t, p))
	}
}

func simulate(t *testing.T, seeds int, play func(*testing.T, *Plan) *History, newPlan func(seed uint64) *Plan, cases ...string) {
	if path := os.Getenv(historyVar); path != "" {
		h, err := loadHistory(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range check(h) {
			t.Error(v)
		}
		return
	}
	var off []feature
	for name := range strings.FieldsFuncSeq(os.Getenv(withoutVar), func(r rune) bool { return r == ',' }) {
		hasOdds := slices.ContainsFunc(slices.Concat(odds, realOdds, instanceOdds, deploymentOdds, singleEventOdds), func(o featureOdds) bool { return o.feature == feature(name) })
		if !hasOdds && !slices.Contains(slices.Concat(slices.Concat(keyTroubles...), loadChanges, claimFaults, []feature{onCall}), feature(name)) {
			t.Fatalf("%s has %q: must be a feature of a file *plan_test.go, of keyTroubles, of loadChanges or of the operator on call", withoutVar, name)
		}
		off = append(off, feature(name))
	}
	covered := make(coverage)
	simlog.PlaySeeds(t, seeds, 12*time.Second, func(t *testing.T, seed uint64) (steps int) {
		h := play(t, newPlan(seed).without(off...))
		reportViolations(t, h)
		covered.add(h)
		return len(h.Claims)
	})
	covered.require(t, seeds, cases)
}

func reportViolations(t *testing.T, h *History) {
	found := check(h)
	for _, v := range found {
		t.Error(v)
	}
	if len(found) > 0 {
		path, err := h.save(os.TempDir())
		t.Logf("features: %q\nhistory: %s %v", h.Plan.Features, path, err)
	}
}
