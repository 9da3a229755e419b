package spread

import (
	"maps"
	"math/rand/v2"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// suspectDeaths is the number of deaths from which a key waits before it starts. One death says little: any machine may
	// die soon after an update.
	suspectDeaths = 2
	// DeadlyDeaths is the number of deaths from which a key is named as their cause. The waits have by then separated it from
	// the keys that moved with it.
	DeadlyDeaths = 3
	// waitGrowth is the factor by which each further death lengthens the wait.
	waitGrowth = 4
)

// A History is what has happened to a key on its former holders. The zero value is that of a harmless key.
type History struct {
	// Deaths counts the processes that have died within TrialPeriod of starting the key. It is reset when one survives.
	Deaths int
	// FailsAnywhere says that two Failing members have given the key up. So its failure says nothing about a third.
	FailsAnywhere bool
}

// Wait returns how long the member waits before it starts the key. The wait is random, so that keys which have moved
// together start apart, and the next death hits fewer of them.
func (c Claim) Wait() time.Duration {
	if c.Deaths < suspectDeaths {
		return 0
	}
	wait := minWaitAfterDeaths
	mayBeRepaired := !c.From.IsZero() // only a member that stops hands over such a key, as it does in an update
	for deaths := suspectDeaths; !mayBeRepaired && deaths < c.Deaths && wait < maxWaitAfterDeaths; deaths++ {
		wait = min(waitGrowth*wait, maxWaitAfterDeaths)
	}
	return wait/2 + rand.N(wait)
}

// A keyPast is a History, with what is needed to continue it.
type keyPast struct {
	History
	recorder sessions.ID // the holder that has published record
	record   Record
	failedOn sessions.ID // the last Failing member that has given the key up
}

// An ending says how the hold of a key has ended.
type ending int

const (
	released ending = iota
	releasedAsFailing
	// lostInOutage is a loss that the observer has shared. So the holder has probably only lacked a quorum.
	lostInOutage
	lostByDeath
)

type start struct {
	key string
	at  time.Time
}

// histories derives the History of keys from what a member has seen. A harmless key has no entry.
type histories struct {
	ttl   time.Duration // of the sessions, which is about how long the cluster needs to notice a death
	pasts map[string]keyPast
	// starting has the key that each holder has started last after a wait, until its Record no longer says IsStarting.
	starting map[sessions.ID]start
}

func newHistories(ttl time.Duration) histories {
	return histories{ttl: ttl, pasts: make(map[string]keyPast), starting: make(map[sessions.ID]start)}
}

// of returns the past of a key. l is the key's lock, or nil.
func (h *histories) of(key string, l *lock, now time.Time) keyPast {
	past := h.pasts[key]
	if l == nil || len(l.holders) == 0 {
		return past
	}
	age := now.Sub(l.grantedAt)
	if age >= TrialPeriod+h.ttl && !past.hasRecord(l, now) {
		past.Deaths = 0
	}
	if age >= forgetFailuresAfter {
		past.FailsAnywhere = false
		past.failedOn = sessions.ID{}
	}
	return past
}

func (h *histories) set(key string, past keyPast) {
	if past.Deaths == 0 {
		past.recorder = sessions.ID{}
		past.record = Record{}
	}
	if past == (keyPast{}) {
		delete(h.pasts, key)
	} else {
		h.pasts[key] = past
	}
}

// applyRecord takes in what the holder of a key has published.
func (h *histories) applyRecord(key string, holder sessions.ID, record Record, now time.Time) {
	past := h.pasts[key]
	if record.Deaths == 0 {
		past.Deaths = 0
	}
	past.Deaths = max(past.Deaths, record.Deaths) // a holder that has just joined may have missed a death
	past.recorder = holder
	past.record = record
	h.set(key, past)
	if record.IsStarting {
		maps.DeleteFunc(h.starting, func(_ sessions.ID, s start) bool { return !h.isRecent(s, now) })
		h.starting[holder] = start{key: key, at: now}
	} else if h.starting[holder].key == key {
		delete(h.starting, holder)
	}
}

// isRecent reports whether a death that is noticed now may have followed a start within StartPeriod.
func (h *histories) isRecent(s start, now time.Time) bool {
	return now.Sub(s.at) < 2*(StartPeriod+h.ttl)
}

// applyEnding takes in the end of a hold. l must still show that hold.
func (h *histories) applyEnding(l *lock, how ending, now time.Time) {
	past := h.of(l.key, l, now)
	hasRecord := past.hasRecord(l, now)
	switch {
	case how == released:
	case how == releasedAsFailing:
		past.FailsAnywhere = past.FailsAnywhere || !past.failedOn.IsZero() && past.failedOn != l.holder()
		past.failedOn = l.holder()
	case hasRecord && past.record.IsStarting:
		past.Deaths++
	case h.isRecent(h.starting[l.holder()], now): // another key is the likely cause
	case hasRecord:
		// This counts in an outage too. Among three processes, a key that kills one after the other causes the outage.
		if past.record.IsRunning {
			past.Deaths++
		}
	case how == lostByDeath && now.Sub(l.grantedAt) < TrialPeriod+h.ttl:
		past.Deaths++
	}
	h.set(l.key, past)
}

// hasRecord reports whether the Record of a held key still applies. The watch may have missed the record's end.
func (past keyPast) hasRecord(l *lock, now time.Time) bool {
	return past.recorder == l.holder() && now.Sub(l.grantedAt) < 2*maxWaitAfterDeaths
}
