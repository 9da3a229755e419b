package election

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// keyFailures holds the keys that are failing in a member.
type keyFailures struct {
	*spreadCall

	mu      sync.Mutex
	failing spread.KeyMap[keyFailure]
	blamed  int // the failures that may be the member's fault
	// Of the calls that have failed: the latest start, and how long the last one took.
	lastStart    time.Time
	lastDuration time.Duration
}

type keyFailure struct {
	removeWarning func()
	blamesMember  bool
}

// set counts a key as failing until clear is called.
func (f *keyFailures) set(key, what string, err error, blamesMember bool) {
	failure := keyFailure{removeWarning: door.Elections(f.node).AddFailure(f.prefix+key, what, err), blamesMember: blamesMember}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clearLocked(key)
	f.failing.Set(key, failure)
	if blamesMember {
		f.blamed++
	}
	f.wake()
}

func (f *keyFailures) clear(key string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clearLocked(key)
}

func (f *keyFailures) clearLocked(key string) {
	failure, isFailing := f.failing[key]
	if !isFailing {
		return
	}
	failure.removeWarning()
	if failure.blamesMember {
		f.blamed--
	}
	f.failing.Delete(key)
	f.wake()
}

// noteFailedCall records a call of a key's function that has just failed.
func (f *keyFailures) noteFailedCall(start time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if start.After(f.lastStart) {
		f.lastStart = start
	}
	f.lastDuration = failureDuration(start)
}

// work sums up a member that has this many keys.
func (f *keyFailures) work(keys int) spread.Work {
	f.mu.Lock()
	defer f.mu.Unlock()
	return spread.Work{
		Working:         max(keys-len(f.failing), 0),
		Failed:          f.blamed,
		LastFailedStart: f.lastStart,
		RecoveryTime:    recoveryTime(f.lastDuration),
	}
}

func (f *keyFailures) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.failing)
}

func (f *keyFailures) keys() map[string]bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	keys := make(map[string]bool, len(f.failing))
	for key := range f.failing {
		keys[key] = true
	}
	return keys
}

func (f *keyFailures) sample() (keys spread.Sample) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for key := range f.failing {
		keys.Add(key)
	}
	return keys
}
