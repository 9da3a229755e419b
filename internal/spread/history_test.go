package spread

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// observed returns a world with the keys "a" and "b", and the member whose view a test checks.
func observed(t *testing.T) (*world, *planned) {
	w := newWorld()
	observer := w.join(Established, listOf(t, []string{"a", "b"}))
	w.plan(observer)
	return w, observer
}

func (w *world) lose(m *planned, cause error, keys ...string) {
	for _, key := range keys {
		w.applyEvent(locktype.Event{Kind: locktype.EventLost, Name: prefix + key, Session: m.Session, Cause: cause})
	}
}

// die ends a member's session. Its records go first, which is the worst order.
func (w *world) die(m *planned, keys ...string) {
	w.lose(m, errs.ErrSessionExpired, LockSuffix, "a"+LockSuffix, "b"+LockSuffix)
	w.lose(m, errs.ErrSessionExpired, keys...)
}

func (w *world) publish(m *planned, key string, record Record) {
	w.apply(locktype.EventValue, key+LockSuffix, m.Session, record.Encode())
}

// historyOf returns the History with which the observer claims a free key.
func (w *world) historyOf(t *testing.T, observer *planned, key string) History {
	for range 10 {
		for _, c := range w.plan(observer).Take {
			if c.Key == key {
				return c.History
			}
		}
		w.now = w.now.Add(claimPatience)
		observer.ListedAt = w.now
	}
	require.Fail(t, "the key is not claimed")
	return History{}
}

func TestWhichEndsOfAHoldCountAsADeath(t *testing.T) {
	waiting, running := Record{Deaths: 2}, Record{Deaths: 2, IsRunning: true}
	starting := Record{Deaths: 2, IsRunning: true, IsStarting: true}
	for name, c := range map[string]struct {
		records  map[string][]Record
		age      time.Duration
		cause    error
		isOutage bool
		want     int
	}{
		"a young key":                 {age: TrialPeriod + ttl - time.Second, want: 1},
		"an old key":                  {age: TrialPeriod + ttl},
		"an operator ends the hold":   {cause: errs.ErrRevoked},
		"a lost quorum":               {isOutage: true},
		"a key that waits":            {records: map[string][]Record{"a": {waiting}}, want: 2},
		"a key after a long wait":     {records: map[string][]Record{"a": {waiting, running}}, age: maxWaitAfterDeaths, want: 3},
		"a key that costs the quorum": {records: map[string][]Record{"a": {running}}, isOutage: true, want: 3},
		"a key that has survived":     {records: map[string][]Record{"a": {running, {}}}, age: 2 * TrialPeriod},
		"another key starts":          {records: map[string][]Record{"a": {running}, "b": {starting}}, want: 2},
		"both keys start":             {records: map[string][]Record{"a": {starting}, "b": {starting}}, want: 3},
		"another key has started":     {records: map[string][]Record{"a": {running}, "b": {starting, running}}, want: 3},
		"a holder has missed a death": {records: map[string][]Record{"a": {waiting, {Deaths: 1, IsRunning: true}}}, want: 3},
	} {
		t.Run(name, func(t *testing.T) {
			w, observer := observed(t)
			holder := w.join(Established, observer.List)
			w.grant(holder, "a", "b")
			for key, records := range c.records {
				for _, record := range records {
					w.publish(holder, key, record)
				}
			}
			w.now = w.now.Add(c.age)
			if c.isOutage {
				observer.view.SetOutage(w.now.Add(ttl))
			}
			if c.cause != nil {
				w.lose(holder, c.cause, "a", "b")
			} else {
				w.die(holder, "a", "b")
			}
			require.Equal(t, c.want, w.historyOf(t, observer, "a").Deaths)
		})
	}
}

func TestDeathsMoveWithAKeyFromAMemberThatStops(t *testing.T) {
	w, observer := observed(t)
	holder := w.join(Stopping, observer.List)
	w.grant(holder, "a")
	w.publish(holder, "a", Record{Deaths: 4})
	w.now = w.now.Add(5 * time.Minute)
	require.Equal(t, 4, w.historyOf(t, observer, "a").Deaths)
}

func TestAKeyFailsAnywhereOnceTwoMembersHaveGivenItUp(t *testing.T) {
	w, observer := observed(t)
	first, second := w.join(Failing, observer.List), w.join(Failing, observer.List)
	for i, holder := range []*planned{first, first, second} {
		w.grant(holder, "a")
		w.apply(locktype.EventReleased, "a", holder.Session, "")
		require.Equal(t, i == 2, w.historyOf(t, observer, "a").FailsAnywhere)
	}
}

// The watch of an instance misses events just when the replica that it uses dies.
func TestViewInfersWhatHappenedWhileItMissedEvents(t *testing.T) {
	w, observer := observed(t)
	dead, staying := w.join(Established, observer.List), w.join(Established, observer.List)
	w.grant(dead, "a")
	w.grant(staying, "b")
	w.apply(locktype.EventMissed, "", observer.Session, "")
	for _, m := range []*planned{observer, staying} {
		w.apply(locktype.EventGranted, LockSuffix, m.Session, Report{State: Established, Keys: 2}.Encode())
	}
	w.apply(locktype.EventSynced, "", observer.Session, "")
	w.planAfter(time.Minute)
	plan := w.plan(observer)
	require.Equal(t, []Claim{{Key: "a", History: History{Deaths: 1}}}, plan.Take, "b may have left the list")
	require.True(t, plan.WantsList)
}

func TestWaitGrowsWithTheDeaths(t *testing.T) {
	for deaths, average := range map[int]time.Duration{0: 0, 1: 0, 2: 30 * time.Second, 3: 2 * time.Minute, 4: 8 * time.Minute, 1 << 30: 10 * time.Minute} {
		require.InDelta(t, average, Claim{History: History{Deaths: deaths}}.Wait(), float64(average/2))
	}
	handedOver := Claim{From: sessions.ID{Replica: 1}, History: History{Deaths: 9}}
	require.LessOrEqual(t, handedOver.Wait(), 45*time.Second, "a repaired version must not wait for minutes")
}

// Members of later releases must be able to read this value.
func TestRecordFormat(t *testing.T) {
	require.JSONEq(t, `{"deaths":2,"running":true,"starting":true}`, Record{Deaths: 2, IsRunning: true, IsStarting: true}.Encode())
	_, ok := ParseRecord(Report{State: New}.Encode())
	require.False(t, ok, "the member of a spread whose prefix ends with a key of this one")
}

func TestSampleNamesTheFirstKeys(t *testing.T) {
	var s Sample
	for _, key := range []string{"g", "c", "a", "f", "h", "b", "e", "d"} {
		s.Add(key)
	}
	require.Equal(t, Sample{Count: 8, First: []string{"a", "b", "c", "d", "e"}}, s)
}
