package spread

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktype"
)

var loadSeeds = flag.Uint64("load-seeds", 1, "how many seeds the tests of loads play for each case")

// A loadWorld is a world whose keys make progress, and whose members measure and report it.
type loadWorld struct {
	*world
	t    *testing.T
	dice *rand.Rand
	keys []string
	list *List

	rates map[string]float64 // in a second
	// draw returns the units of one sample, given their average.
	draw    func(key string, average float64) float64
	units   map[string]float64
	meters  map[string]*Meter
	reports map[*planned]Report
	moves   map[string]int

	lastPlans map[*planned]lastPlan
}

type lastPlan struct {
	events int
	next   time.Time
}

// forEachSeed plays a test with 300 keys that are evenly divided. The first busy keys of a random order follow Zipf's law.
func forEachSeed(t *testing.T, members, busy int, exponent float64, test func(*loadWorld)) {
	t.Run(fmt.Sprintf("%d members, %d busy keys, exponent %v", members, busy, exponent), func(t *testing.T) {
		for seed := range *loadSeeds {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				w := &loadWorld{
					world: newWorld(), t: t, dice: rand.New(rand.NewPCG(seed, 0)), keys: numbered(300),
					draw:  func(_ string, average float64) float64 { return average },
					units: map[string]float64{}, meters: map[string]*Meter{}, reports: map[*planned]Report{}, moves: map[string]int{},
					lastPlans: map[*planned]lastPlan{},
				}
				w.list = listOf(t, w.keys)
				w.drawRates(busy, exponent)
				for range members {
					w.add(Established)
				}
				for i, key := range w.keys {
					w.grant(w.members[i%members], key)
					w.meters[key] = NewMeter(0, w.now)
				}
				test(w)
			})
		}
	})
}

func (w *loadWorld) drawRates(busy int, exponent float64) {
	w.rates = map[string]float64{}
	for rank, i := range w.dice.Perm(len(w.keys))[:busy] {
		w.rates[w.keys[i]] = 1000 / math.Pow(float64(rank+1), exponent)
	}
}

func (w *loadWorld) add(state State) *planned {
	m := w.join(state, w.list)
	w.publish(m, Report{State: state, Keys: len(w.keys), Load: new(Load)})
	return m
}

func (w *loadWorld) publish(m *planned, report Report) {
	w.reports[m], m.State = report, report.State
	w.apply(locktype.EventValue, LockSuffix, m.Session, report.Encode())
}

func (w *loadWorld) keysOf(m *planned) []string {
	return slices.Sorted(maps.Keys(w.view.heldBy[m.Session]))
}

func (w *loadWorld) report(m *planned, hasNewKeys bool) {
	var loads []KeyLoad
	for _, key := range w.keysOf(m) {
		loads = append(loads, KeyLoad{Key: key, Load: w.meters[key].Load, Noise: w.meters[key].Noise})
	}
	if report := w.reports[m]; hasNewKeys || !report.Load.Describes(loads) {
		report.Load = report.Load.Next(loads)
		w.publish(m, report)
	}
}

// run lets time pass in steps of 5 s. In each step, some of the members plan before they see the claims of the others.
func (w *loadWorld) run(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(SampleInterval / 2)
		if w.now.Truncate(SampleInterval).Equal(w.now) {
			w.sample()
		}
		for range 2 { // those that were late
			claims := map[Claim]*planned{}
			order := w.dice.Perm(len(w.members))
			early := 1 + w.dice.IntN(len(order))
			for i, index := range order {
				if i == early {
					w.carryOutAll(claims)
				}
				for _, c := range w.planIfDue(w.members[index]) {
					claims[c] = w.members[index]
				}
			}
			w.carryOutAll(claims)
			w.now = w.now.Add(moveInterval)
		}
		w.now = w.now.Add(-2 * moveInterval)
	}
}

// planIfDue plans only after an event, or when the last plan has asked for it.
func (w *loadWorld) planIfDue(m *planned) []Claim {
	last := w.lastPlans[m]
	if last.events == len(w.events) && (last.next.IsZero() || w.now.Before(last.next)) {
		return nil
	}
	plan := w.plan(m)
	w.lastPlans[m] = lastPlan{events: len(w.events), next: plan.Next}
	return plan.Take
}

func (w *loadWorld) sample() {
	for _, key := range w.keys {
		w.units[key] += w.draw(key, w.rates[key]*SampleInterval.Seconds())
		w.meters[key].Sample(uint64(w.units[key]), false, w.now)
	}
	for _, m := range w.members {
		w.report(m, false)
	}
}

func (w *loadWorld) carryOutAll(claims map[Claim]*planned) {
	receivers := map[*planned]bool{}
	for _, c := range slices.SortedFunc(maps.Keys(claims), func(a, b Claim) int { return strings.Compare(a.Key, b.Key) }) {
		w.move(claims[c], c)
		receivers[claims[c]] = true
	}
	for _, m := range w.members {
		if receivers[m] {
			w.report(m, true)
		}
	}
	clear(claims)
}

func (w *loadWorld) move(m *planned, c Claim) {
	w.apply(locktype.EventQueued, c.Key, m.Session, "")
	w.carryOut(m, c)
	require.LessOrEqual(w.t, len(w.view.heldBy[m.Session]), twiceAShare(len(w.keys), len(w.accepting())))
	w.units[c.Key], w.meters[c.Key] = 0, NewMeter(c.Load, w.now)
	w.moves[c.Key]++
}

func (w *loadWorld) accepting() []*planned {
	return slices.DeleteFunc(slices.Clone(w.members), func(m *planned) bool { return !m.State.Accepts() })
}

func (w *loadWorld) takeMoves() (total int) {
	for _, moves := range w.moves {
		total += moves
	}
	clear(w.moves)
	return total
}

func (w *loadWorld) requireBalance() {
	w.t.Helper()
	var loads []float64
	var total float64
	for _, m := range w.accepting() {
		var load float64
		for _, key := range w.keysOf(m) {
			load += w.rates[key]
		}
		loads = append(loads, math.Round(load))
		total += load
		require.LessOrEqual(w.t, len(w.keysOf(m)), twiceAShare(len(w.keys), len(w.accepting())))
	}
	lowestMax := max(total/float64(len(loads)), slices.Max(slices.Collect(maps.Values(w.rates))))
	require.LessOrEqual(w.t, slices.Max(loads), 1.2*lowestMax+1, "loads %v, keys %v", loads, w.loads())
}

// requireRest checks that fewer than one key in a hundred moves in a minute.
func (w *loadWorld) requireRest(minutes int) {
	w.t.Helper()
	w.takeMoves()
	w.run(time.Duration(minutes) * time.Minute)
	require.Less(w.t, 100*w.takeMoves(), minutes*len(w.keys))
}

func forEachShape(t *testing.T, test func(*loadWorld)) {
	for _, members := range []int{3, 6, 30} {
		forEachSeed(t, members, 300, 0.5, test)
		forEachSeed(t, members, 300, 1, test)
		forEachSeed(t, members, 300, 1.5, test)
		forEachSeed(t, members, 40, 0.2, test)
	}
}

func TestLoadsAreBalancedWithinThreeMinutesOfEachChange(t *testing.T) {
	testenv.SkipSlow(t)
	forEachShape(t, func(w *loadWorld) {
		w.run(3 * time.Minute)
		w.requireBalance()
		for _, busy := range []int{20, 300} {
			w.drawRates(busy, 1)
			w.run(3 * time.Minute)
			w.requireBalance()
		}
		w.run(5 * time.Minute)
		w.takeMoves()
		w.run(time.Minute)
		require.Zero(w.t, w.takeMoves())
	})
}

func TestLoadsAreBalancedWithinThreeMinutesOfASmallChange(t *testing.T) {
	forEachSeed(t, 4, 96, 1, func(w *loadWorld) {
		w.draw = func(_ string, average float64) float64 { return average * (0.9 + 0.2*w.dice.Float64()) }
		w.run(6 * time.Minute)
		for _, m := range w.members {
			for _, key := range w.keysOf(m) {
				w.rates[key] *= 1.3 + 0.6*w.dice.Float64()
			}
			w.run(3 * time.Minute)
			w.requireBalance()
			w.drawRates(96, 1)
			w.run(3 * time.Minute)
			w.requireBalance()
		}
	})
}

func TestKeysRestWhileTheirLoadsVary(t *testing.T) {
	testenv.SkipSlow(t)
	forEachShape(t, func(w *loadWorld) {
		w.draw = func(_ string, average float64) float64 { return average * (0.7 + 0.6*w.dice.Float64()) }
		w.run(3 * time.Minute)
		w.requireRest(10)
	})
}

// Such a variation sometimes looks like a lasting change, so several keys can move in a single minute.
func TestFewKeysMoveWhileTheirLoadsVarySlowly(t *testing.T) {
	for _, members := range []int{3, 6} {
		forEachSeed(t, members, 300, 1, func(w *loadWorld) {
			factors := map[string]float64{}
			w.draw = func(key string, average float64) float64 {
				if factors[key] == 0 || w.now.Truncate(time.Minute).Equal(w.now) {
					factors[key] = 0.7 + 0.6*w.dice.Float64()
				}
				return average * factors[key]
			}
			w.run(3 * time.Minute)
			w.requireRest(60)
		})
	}
}

func TestKeysWithRareEventsRest(t *testing.T) {
	testenv.SkipSlow(t)
	for _, gap := range []time.Duration{20 * time.Second, 10 * time.Minute} {
		t.Run(fmt.Sprint("every ", gap), func(t *testing.T) {
			for _, members := range []int{3, 6, 30} {
				forEachSeed(t, members, 300, 0, func(w *loadWorld) {
					w.draw = func(string, float64) (events float64) {
						for at := w.dice.ExpFloat64(); at < SampleInterval.Seconds()/gap.Seconds(); at += w.dice.ExpFloat64() {
							events++
						}
						return events
					}
					w.run(10 * time.Minute)
					w.requireRest(10)
				})
			}
		})
	}
}

func TestKeysRestBesideAMemberThatMakesLittleProgress(t *testing.T) {
	testenv.SkipSlow(t)
	for _, speed := range []float64{0, 0.1} {
		for _, members := range []int{3, 6} {
			forEachSeed(t, members, 300, 0, func(w *loadWorld) {
				w.draw = func(key string, average float64) float64 {
					if w.view.Holds(w.members[0].Session, key) {
						return speed * average
					}
					return average
				}
				w.run(10 * time.Minute)
				w.takeMoves()
				w.run(20 * time.Minute)
				require.Zero(w.t, w.takeMoves())
			})
		}
	}
}

func TestKeysRestWhileAllWorkPauses(t *testing.T) {
	forEachSeed(t, 6, 300, 1, func(w *loadWorld) {
		w.run(5 * time.Minute)
		w.takeMoves()
		rates := w.rates
		w.rates = nil
		w.run(5 * time.Minute)
		w.rates = rates
		w.run(5 * time.Minute)
		require.Zero(w.t, w.takeMoves())
	})
}

func TestKeyThatGetsBusyMovesAtMostOnce(t *testing.T) {
	testenv.SkipSlow(t)
	forEachShape(t, func(w *loadWorld) {
		w.run(3 * time.Minute)
		w.takeMoves()
		byRate := slices.SortedFunc(maps.Keys(w.rates), func(a, b string) int { return cmp.Compare(w.rates[b], w.rates[a]) })
		hot := byRate[w.dice.IntN(1+w.dice.IntN(30))]
		w.rates[hot] *= 10
		w.run(3 * time.Minute)
		w.requireBalance()
		w.run(3 * time.Minute)
		require.LessOrEqual(w.t, w.moves[hot], 1)
	})
}

// Members plan at different moments. So whichever claim succeeds first, each key must still end up where it was meant to go.
func TestPlansByLoadAgreeWhileTheyAreCarriedOut(t *testing.T) {
	for _, hasReplacement := range []bool{true, false} {
		forEachSeed(t, 5, 300, 0.7, func(w *loadWorld) {
			w.run(3 * time.Minute)
			if hasReplacement {
				w.add(New)
			}
			stopping := w.members[w.dice.IntN(5)]
			report := w.reports[stopping]
			report.State = Stopping
			w.publish(stopping, report)
			claims := w.allClaims(w.t)
			require.Len(w.t, claims, len(w.keysOf(stopping)))
			for len(claims) > 0 {
				all := slices.SortedFunc(maps.Keys(claims), func(a, b Claim) int { return strings.Compare(a.Key, b.Key) })
				next := all[w.dice.IntN(len(all))]
				w.move(claims[next], next)
				delete(claims, next)
				require.True(w.t, maps.Equal(claims, w.allClaims(w.t)))
			}
			w.requireBalance()
		})
	}
}

func TestMembersCountKeysBesideAReleaseWithoutLoads(t *testing.T) {
	forEachSeed(t, 3, 300, 1.5, func(w *loadWorld) {
		w.run(3 * time.Minute)
		old := w.join(Established, w.list)
		for range 3 {
			w.planAfter(imbalancePatience)
			for c, m := range w.allClaims(w.t) {
				w.carryOut(m, c)
			}
		}
		require.Equal(w.t, []int{75, 75, 75, 75}, w.loads())
		require.Len(w.t, w.keysOf(old), 75)
	})
}

func TestMeter(t *testing.T) {
	// play returns the load in a second, after samples with these units.
	play := func(former float64, isFailing bool, samples ...[]uint64) float64 {
		now := time.Unix(1e9, 0)
		m := NewMeter(former*3600, now)
		var total uint64
		for _, units := range slices.Concat(samples...) {
			now, total = now.Add(SampleInterval), total+units
			m.Sample(total, isFailing, now)
		}
		return m.Load / 3600
	}
	times := func(count int, units ...uint64) []uint64 { return slices.Repeat(units, count) }
	require.Zero(t, play(0, false, times(100, 0)))
	require.EqualValues(t, 7, play(7, false), "a load travels with its key")
	require.EqualValues(t, 5, play(0, false, times(1, 50)))
	require.EqualValues(t, 50, play(0, false, times(100, 50), times(2*recentIntervals, 500)), "a key gets busy")
	require.InDelta(t, 8, play(0, false, times(100, 50), times(12, 80)), 0.5, "a steady load changes a little")
	require.EqualValues(t, 50, play(0, false, times(1, 1), times(1000, 0), times(recentIntervals, 500, 500)), "an idle key gets busy")
	require.Zero(t, play(50, false, times(fadeIntervals+2, 0)), "a key gets idle")
	require.InDelta(t, 10, play(0, false, times(5, slices.Concat(times(6, 70), times(6, 130))...)), 1, "a load varies")
	require.EqualValues(t, 50, play(50, true, times(100, 0)), "a key fails")
	for silence := range 6 {
		require.EqualValues(t, 1, play(0, false, times(20, 0, 0, 0, 0, 0, 60), times(silence, 0)), "batches")
	}
}

// Members of all later releases must be able to read this text.
func TestFormatOfALoad(t *testing.T) {
	const text = `{"state":"established","keys":2,"load":{"heaviest":{"3015252951":3600},"other":2,"noise":5,"used":true}}`
	report, ok := ParseReport(text)
	require.True(t, ok)
	require.EqualValues(t, 3600, report.Load.of("acme"))
	require.EqualValues(t, 2, report.Load.of("other"))
	require.Equal(t, text, report.Encode())
}

func TestLargestLoadFitsIntoAReport(t *testing.T) {
	var loads []KeyLoad
	for _, key := range numbered(100) {
		loads = append(loads, KeyLoad{Key: key, Load: maxLoad, Noise: maxLoad})
	}
	names := slices.Repeat([]string{strings.Repeat("k", 200)}, MaxNamedKeys)
	report := Report{
		State: Established, Keys: MaxKeys, Failing: MaxKeys, FailingKeys: names, Leaderless: MaxKeys, LeaderlessKeys: names,
		ListFailing: true, IsInCrashLoop: true, IsCrowded: true, Records: MaxKeys, Load: new(Load).Next(loads),
	}
	require.LessOrEqual(t, len(report.Encode()), wire.MaxValue)
}

func TestViewForgetsTheLoadsOfRemovedKeys(t *testing.T) {
	forEachSeed(t, 1, 300, 1, func(w *loadWorld) {
		w.run(time.Minute)
		m := w.members[0]
		require.Len(w.t, m.view.loads, 300)
		m.List = listOf(w.t, w.keys[:1])
		w.apply(locktype.EventReleased, w.keys[1], m.Session, "")
		w.plan(m)
		for _, key := range w.keys[2:] {
			w.apply(locktype.EventReleased, key, m.Session, "")
		}
		require.Len(w.t, m.view.loads, 1)
	})
}
