package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// singleEvent is on in a plan with one event, which meets a settled cluster. No other fault can excuse an outage or a lost
// lock there, so the event has goals of its own. The pods run the program of a Deployment.
const singleEvent feature = "single event"

var singleEvents = []feature{growThenCut, crashLoop, slowDisks, faultInInvitation, faultAfterChange, lastingDiskFailure, lastingFreeze}

var singleEventOdds = []featureOdds{
	{discovery, 1, 0}, {singleEvent, 1, 0}, {strictTier, 1, 0}, {fastTier, .3, 0}, {groups, .1, 0},
	{staysListed, .6, 0}, {addressOption, .4, 0}, {laggingLists, .25, 0}, {syncedLogs, .2, 0},
}

// singleEventCases are seeds of TestInstances that play each single event. Release afb84e41 fails all of them.
var singleEventCases = []struct {
	name     string
	seed     uint64
	features []feature // that the seed must draw
}{
	{"pods are listed late", 125, []feature{growThenCut}},
	{"pods with Address are listed late", 25, []feature{growThenCut, addressOption}},
	{"pods are replaced beside a crash loop", 289, []feature{crashLoop, staysListed}},
	{"pods reboot beside a crash loop", 33, []feature{crashLoop}},
	{"pods join beside slow disks", 53, []feature{slowDisks}},
	{"an invited pod outlives the leader", 317, []feature{faultInInvitation}},
	{"the leader dies after an announcement", 425, []feature{faultInInvitation}},
	{"the only voter is killed after a handover", 41, []feature{faultAfterChange, staysListed}},
	{"a disk stays failed", 85, []feature{lastingDiskFailure}},
	{"a pod stays frozen", 129, []feature{lastingFreeze}},
}

func TestSingleEvents(t *testing.T) {
	besideSimulatedLogs(t)
	testenv.SkipSlow(t)
	for _, c := range singleEventCases {
		t.Run(c.name, func(t *testing.T) {
			p := newSingleEventPlan(c.seed)
			require.Subset(t, p.Features, c.features)
			reportViolations(t, playInstances(t, p))
		})
	}
}

func newSingleEventPlan(seed uint64) *Plan {
	d := newDice(seed, "plan of a single event")
	kind := pick(d, singleEvents...)
	p := &Plan{Seed: seed, Replicas: pick(d, 3, 3, 3, 5), Groups: 1, Election: time.Second, TTL: 10 * time.Second, Span: 24 * time.Hour,
		Features: []feature{kind}}
	for _, o := range singleEventOdds {
		if d.chance(o.chance) {
			p.Features = append(p.Features, o.feature)
		}
	}
	if p.has(groups) {
		p.Groups = 2
	}
	at := provenAge + 10*time.Second + d.upTo(5*time.Second)
	switch kind {
	case growThenCut:
		p.Replicas, at = 1, 20*time.Second
	case faultInInvitation, faultAfterChange:
		p.Replicas = pick(d, 2, 2, 3, 3, 4, 5)
	}
	p.Events = []Event{{Kind: kind, At: at, For: d.upTo(20 * time.Second), Seed: d.Uint64()}}
	return p
}

// runsService reports whether the instances run the program of a Deployment, which lasts until the run ends.
func (p *Plan) runsService() bool {
	return p.has(kubernetes) || p.has(singleEvent) || p.has(changingLoads)
}

// expectOf records a goal for some pods, which applies until end is called.
func (w *fleet) expectOf(pods []*pod, what goalKind, limit time.Duration) (end func()) {
	return w.pursue(&Goal{What: what, Limit: limit, Processes: namesOf(pods)})
}

// pursue records a goal that applies from now until end is called.
func (w *fleet) pursue(g *Goal) (end func()) {
	g.From, g.To = w.now(), never
	w.note(func() { w.history.Goals = append(w.history.Goals, g) })
	return func() { w.note(func() { g.To = min(g.To, w.now()) }) }
}

// leaderOf returns those of the pods that lead the first group: mostly one.
func (w *fleet) leaderOf(pods []*pod) []*pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *pod) bool {
		l := read(w.world, &p.life)
		return l == nil || !view{status: l.node.Status()}.leads()
	})
}
