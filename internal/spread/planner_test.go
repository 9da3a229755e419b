package spread

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	prefix = "p/"
	ttl    = 10 * time.Second
)

// A world has members that see the same events, and carries out their plans.
type world struct {
	view    *View // has no list
	events  []locktype.Event
	now     time.Time
	token   fencing.Token
	members []*planned
}

type planned struct {
	Local
	Planner
	view *View
}

func newWorld() *world {
	w := &world{view: NewView(prefix, ttl), now: time.Unix(1e9, 0)}
	w.apply(locktype.EventSynced, "", sessions.ID{}, "")
	return w
}

func (w *world) apply(kind locktype.EventKind, key string, session sessions.ID, value string) {
	w.applyEvent(locktype.Event{Kind: kind, Name: prefix + key, Session: session, Value: value})
}

func (w *world) applyEvent(e locktype.Event) {
	w.token++
	e.Token = w.token
	w.events = append(w.events, e)
	w.view.Apply(&e, w.now)
	for _, m := range w.members {
		m.view.Apply(&e, w.now)
	}
}

func listOf(t *testing.T, keys []string) *List {
	list, err := NewList(prefix, keys)
	require.NoError(t, err)
	return list
}

func numbered(count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint(i))
	}
	return keys
}

func (w *world) join(state State, list *List) *planned {
	m := &planned{Local: Local{Session: sessions.ID{Replica: uint64(w.token)}, State: state, AcceptingSince: w.now.Add(-time.Minute), List: list}}
	m.view = NewView(prefix, ttl)
	for _, e := range w.events {
		m.view.Apply(&e, w.now)
	}
	w.members = append(w.members, m)
	w.apply(locktype.EventGranted, LockSuffix, m.Session, Report{State: state, Keys: list.Len()}.Encode())
	return m
}

func (w *world) grant(m *planned, keys ...string) {
	for _, key := range keys {
		w.apply(locktype.EventGranted, key, m.Session, "")
	}
}

func (w *world) plan(m *planned) Plan { return m.Plan(m.view, m.Local, w.now) }

// planAfter lets all members see the present state, and then lets time pass.
func (w *world) planAfter(d time.Duration) {
	for _, m := range w.members {
		w.plan(m)
	}
	w.now = w.now.Add(d)
}

func (w *world) carryOut(m *planned, c Claim) {
	if l := w.view.locks[c.Key]; l != nil {
		w.apply(locktype.EventReleased, c.Key, l.holder(), "")
	}
	w.grant(m, c.Key)
}

// allClaims returns the member that each key should go to.
func (w *world) allClaims(t *testing.T) map[Claim]*planned {
	claims := map[Claim]*planned{}
	for _, m := range w.members {
		for _, c := range w.plan(m).Take {
			require.Nil(t, claims[c], "two members claim %q", c.Key)
			claims[c] = m
		}
	}
	return claims
}

func (w *world) loads() (loads []int) {
	for _, m := range w.members {
		loads = append(loads, newRound(w.view, m.Local, w.now).byID[m.Session].keys)
	}
	return loads
}

// Members plan at different moments. So whichever claim succeeds first, the other claims must stay the same.
func TestPlansAgreeWhileTheyAreCarriedOut(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		keys := numbered(1 + random.IntN(40))
		w := newWorld()
		for range 1 + random.IntN(6) {
			w.join(Established, listOf(t, keys))
		}
		areHeld := seed%2 == 0
		if areHeld {
			for _, key := range keys {
				w.grant(w.members[random.IntN(1+random.IntN(len(w.members)))], key)
			}
			w.planAfter(imbalancePatience)
		}
		claims := w.allClaims(t)
		for len(claims) > 0 {
			all := slices.SortedFunc(maps.Keys(claims), func(a, b Claim) int { return strings.Compare(a.Key, b.Key) })
			next := all[random.IntN(len(all))]
			w.carryOut(claims[next], next)
			delete(claims, next)
			require.True(t, maps.Equal(claims, w.allClaims(t)), "seed %d", seed)
		}
		require.LessOrEqual(t, slices.Max(w.loads())-slices.Min(w.loads()), 1, "seed %d", seed)
		require.Len(t, w.view.locks, len(keys))
	}
}

func TestDifferentListsComeToRest(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := newWorld()
		listed := map[string]bool{}
		for range 2 + random.IntN(5) {
			share := random.Float64()
			keys := slices.DeleteFunc(numbered(40), func(string) bool { return random.Float64() > share })
			w.join(Established, listOf(t, keys))
			for _, key := range keys {
				listed[key] = true
			}
		}
		lastMove := 0
		for round := range 30 {
			w.planAfter(imbalancePatience)
			plans := make([]Plan, len(w.members)) // all from the same view, so they can collide
			for i, m := range w.members {
				plans[i] = w.plan(m)
			}
			for i, m := range w.members {
				for _, c := range plans[i].Take {
					require.True(t, m.List.Has(c.Key))
					if w.view.locks[c.Key] == nil || w.view.Holds(c.From, c.Key) {
						w.carryOut(m, c)
						lastMove = round
					}
				}
			}
		}
		require.Less(t, lastMove, 20, "seed %d", seed)
		require.Len(t, w.view.locks, len(listed), "seed %d", seed)
	}
}

func TestMembersThatKeepLeavingDoNotBlockTheBalanceForGood(t *testing.T) {
	w, list := newWorld(), listOf(t, numbered(10))
	w.grant(w.join(Established, list), numbered(10)...)
	empty := w.join(Established, list)
	start := w.now
	for len(w.plan(empty).Take) == 0 {
		require.LessOrEqual(t, w.now.Sub(start), maxImbalance)
		visitor := w.join(New, list)
		w.grant(visitor, "unlisted")
		w.plan(empty)
		w.apply(locktype.EventLost, "unlisted", visitor.Session, "")
		w.apply(locktype.EventLost, LockSuffix, visitor.Session, "")
		w.plan(empty)
		w.now = w.now.Add(departurePatience / 2)
	}
	require.Equal(t, maxImbalance, w.now.Sub(start))
}

func TestFreeKeysGoToTheMembersLeastLikelyToCrashUpToTheCeiling(t *testing.T) {
	for _, c := range []struct {
		states    []State
		processes int
		want      []int
	}{
		{states: []State{Restarted, New}, want: []int{0, 12}},
		{states: []State{New, Established}, want: []int{0, 12}},
		{states: []State{"of a later release", Restarted}, want: []int{0, 12}},
		{states: []State{Restarted, New, Established}, want: []int{0, 4, 8}},
		{states: []State{Restarted, Restarted, New, Established}, processes: 6, want: []int{2, 2, 4, 4}},
		{states: []State{Established, Unhealthy, NoList, Stopping}, want: []int{8, 0, 0, 0}},
		// The new members are the sessions of one process in a crash loop.
		{states: []State{Established, New, New, New}, processes: 2, want: []int{12, 0, 0, 0}},
	} {
		w, list := newWorld(), listOf(t, numbered(12))
		for _, state := range c.states {
			m := w.join(state, list)
			m.Processes = c.processes
		}
		w.planAfter(joinPatience)
		for claim, m := range w.allClaims(t) {
			w.carryOut(m, claim)
		}
		require.Equal(t, c.want, w.loads(), "%v", c.states)
	}
}

func TestMembersInACrashLoopGetFreeKeysOnlyIfNoOtherAccepts(t *testing.T) {
	for first, want := range map[State][]int{Established: {12, 0, 0, 0}, Unhealthy: {0, 4, 4, 4}} {
		w, list := newWorld(), listOf(t, numbered(12))
		w.join(first, list)
		for range 3 {
			w.apply(locktype.EventValue, LockSuffix, w.join(Restarted, list).Session, Report{State: Restarted, Keys: 12, IsInCrashLoop: true}.Encode())
		}
		w.planAfter(joinPatience)
		for claim, m := range w.allClaims(t) {
			w.carryOut(m, claim)
		}
		require.Equal(t, want, w.loads())
	}
}

func TestClaimsUnderWayDoNotRaiseTheCeiling(t *testing.T) {
	w := newWorld()
	m := w.join(Established, listOf(t, numbered(60)))
	m.Processes = 6
	m.Claims = map[string]sessions.ID{}
	for range 2 {
		for _, c := range w.plan(m).Take {
			m.Claims[c.Key] = c.From
		}
		require.Len(t, m.Claims, 20)
	}
}

func TestMembersShareTheKeysThatTheCeilingHasHeldBack(t *testing.T) {
	w, list := newWorld(), listOf(t, numbered(24))
	for range 2 {
		w.join(Established, list).Processes = 6
	}
	for _, want := range [][]int{{8, 8}, {12, 12}} {
		for claim, m := range w.allClaims(t) { // which also checks that neither steps in for the other
			w.carryOut(m, claim)
		}
		require.Equal(t, want, w.loads())
		w.now = w.now.Add(ceilingPatience)
	}
}

func TestTheShareOfADeadMemberIsDividedAmongTheOthers(t *testing.T) {
	w, list := newWorld(), listOf(t, numbered(400))
	for range 5 {
		w.join(Established, list)
	}
	w.members = w.members[1:]
	for range 2 {
		for c, m := range w.allClaims(t) { // which also checks that no two members claim a key
			w.carryOut(m, c)
		}
		w.planAfter(claimPatience)
	}
	require.Len(t, w.view.locks, 400)
	require.Less(t, slices.Max(w.loads()), 115)
}

func TestAKeyThatOneMemberListsIsTakenWhateverTheOthersDo(t *testing.T) {
	w := newWorld()
	only := w.join(Restarted, listOf(t, []string{"only"}))
	for range 29 {
		w.join(Established, listOf(t, nil))
	}
	start := w.now
	for i := 0; len(w.plan(only).Take) == 0; i++ {
		require.Less(t, w.now.Sub(start), 6*claimPatience)
		w.grant(w.members[1+i%29], fmt.Sprint("other", i))
		w.now = w.now.Add(100 * time.Millisecond)
	}
}

// In a slow cluster no claim is answered, and so every member seems late to all others.
func TestASlowClusterGetsABoundedNumberOfClaims(t *testing.T) {
	w, list := newWorld(), listOf(t, numbered(3000))
	for range 30 {
		w.join(Established, list).Claims = map[string]sessions.ID{}
	}
	total := 0
	for range 10 {
		for _, m := range w.members {
			for _, c := range w.plan(m).Take {
				m.Claims[c.Key] = c.From
				total++
			}
		}
		w.now = w.now.Add(claimPatience)
	}
	require.Equal(t, 3000, total)
}

func TestAShortListDoesNotLeaveTheOthersUneven(t *testing.T) {
	w, list := newWorld(), listOf(t, numbered(120))
	w.grant(w.join(Established, list), numbered(120)...)
	w.join(Established, list)
	w.join(Established, listOf(t, nil))
	w.planAfter(imbalancePatience)
	for c, m := range w.allClaims(t) {
		w.carryOut(m, c)
	}
	require.Equal(t, []int{60, 60, 0}, w.loads())
}

func TestASlowClaimDoesNotMoveAKeyTwice(t *testing.T) {
	w, list := newWorld(), listOf(t, []string{"a"})
	former, winner, loser := w.join(Stopping, list), w.join(New, list), w.join(New, list)
	w.grant(winner, "a")
	loser.Claims = map[string]sessions.ID{"a": former.Session}
	w.apply(locktype.EventQueued, "a", loser.Session, "")
	require.Empty(t, w.plan(winner).GiveUp)
	require.Equal(t, []string{"a"}, w.plan(loser).GiveUp)

	w.now = w.plan(winner).Next
	require.Equal(t, []string{"a"}, w.plan(winner).GiveUp, "the waiter has not withdrawn, so it means this holder")
}

func TestOnlyEventsThatNeedAnAnswerAreUrgent(t *testing.T) {
	w, list := newWorld(), listOf(t, []string{"a", "b"})
	self, holder, waiter := w.join(Established, list).Session, w.join(Established, list).Session, w.join(Established, list).Session
	w.view.setList(list, w.now)
	w.view.self = self
	stranger := sessions.ID{Replica: 99}
	for i, step := range []struct {
		kind    locktype.EventKind
		key     string
		session sessions.ID
		want    Urgency
	}{
		{locktype.EventGranted, "unlisted", stranger, Irrelevant},
		{locktype.EventGranted, "a", holder, Eventual},
		{locktype.EventQueued, "a", waiter, Eventual},
		{locktype.EventReleased, "a", holder, Eventual},
		{locktype.EventGranted, "a", waiter, Eventual},
		{locktype.EventLost, "a", waiter, Urgent},
		{locktype.EventGranted, "b", self, Urgent},
		{locktype.EventQueued, "b", waiter, Urgent},
		{locktype.EventLost, LockSuffix, holder, Urgent},
	} {
		w.apply(step.kind, step.key, step.session, "")
		e := locktype.Event{Kind: step.kind, Name: prefix + step.key, Session: step.session}
		require.Equal(t, step.want, w.view.UrgencyOf(&e), "step %d", i)
	}
}

func TestViewStartsAgainAfterMissedEvents(t *testing.T) {
	w, list := newWorld(), listOf(t, []string{"a", "b"})
	m := w.join(Established, list)
	w.grant(m, "a", "b")
	require.Empty(t, w.plan(m).Take)

	w.apply(locktype.EventMissed, "", sessions.ID{}, "")
	require.False(t, m.view.Synced())
	m.view.Apply(&locktype.Event{Kind: locktype.EventSnapshot, Locks: []locktype.LockInfo{
		{Name: prefix + LockSuffix, Holders: []locktype.Holder{{Session: m.Session, Value: Report{State: Established}.Encode()}}},
		{Name: prefix + "a", Holders: []locktype.Holder{{Session: m.Session}}},
	}}, w.now)
	w.apply(locktype.EventSynced, "", sessions.ID{}, "")
	require.Equal(t, []Claim{{Key: "b"}}, w.plan(m).Take)
}

func TestReportFitsIntoAValue(t *testing.T) {
	long := slices.Repeat([]string{strings.Repeat("\x01", 100)}, MaxNamedKeys)
	text := Report{State: New, Keys: 9, Failing: 5, FailingKeys: long, Leaderless: 5, LeaderlessKeys: long}.Encode()
	require.LessOrEqual(t, len(text), 1024)
	report, ok := ParseReport(text)
	require.True(t, ok)
	require.Equal(t, 5, report.Leaderless)
}

// Members of later releases must be able to read this value.
func TestReportFormat(t *testing.T) {
	report := Report{State: Established, Keys: 3, Failing: 1, FailingKeys: []string{"a"}, Leaderless: 1, LeaderlessKeys: []string{"b"}}
	require.JSONEq(t, `{"state":"failing","keys":0,"list_failing":true,"crash_loop":true,"crowded":true,"records":2}`,
		Report{State: Failing, ListFailing: true, IsInCrashLoop: true, IsCrowded: true, Records: 2}.Encode())
	require.Equal(t, `{"state":"established","keys":3,"failing":1,"failing_keys":["a"],"leaderless":1,"leaderless_keys":["b"]}`, report.Encode())
	_, ok := ParseReport("10.0.0.1:8080")
	require.False(t, ok)
}
