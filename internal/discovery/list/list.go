package list

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// sampleChanges is the number of changes without a pause from which a list looks like a sample.
const sampleChanges = 3

// A List is the last usable answer of Options.Discover, and what the earlier ones have shown. Its times are uptimes.
type List struct {
	// Only the methods of List change these fields.
	Addresses []string             // canonical and sorted; never modified
	Digest    string               // of the addresses
	AskedAt   time.Duration        // when the last usable answer was requested
	Err       error                // why the last answer was not usable
	Shared    *report.SharedAnswer // has the same addresses, or is nil
	SharedBy  string               // the lowest address that is known to share such an answer, or ""

	// The caller sets MayBeBehind on a sign that the answer is out of date. The next answer clears it.
	MayBeBehind bool

	since     time.Duration            // when the first of the consecutive answers with these addresses was requested; 0 after an error
	changes   int                      // since the list was last settled
	lastNamed map[string]time.Duration // by address
	maxAge    time.Duration            // see AnswerAge
	history   answerHistory
}

// New returns a list without an answer. Its answers may be out of date by answerAge.
func New(answerAge time.Duration) *List {
	return &List{maxAge: answerAge, lastNamed: make(map[string]time.Duration)}
}

// AnswerAge returns how long a founding must suspect an answer of being out of date.
func (l *List) AnswerAge() time.Duration { return l.maxAge }

// IsFromAfter reports whether the answer was made after the given time, even if the answer is from a cache.
func (l *List) IsFromAfter(at time.Duration) bool { return l.AskedAt-at >= l.maxAge }

// Has reports whether the last usable answer names address.
func (l *List) Has(address string) bool {
	_, found := slices.BinarySearch(l.Addresses, address)
	return found
}

// HasDropped reports whether the list has stopped naming address. An error normally leaves the last answer in force. But
// a lone loopback address may be a wrong answer that every instance has got, so it needs to be confirmed.
func (l *List) HasDropped(address string) bool {
	isLoneLoopback := len(l.Addresses) == 1 && IsLoopback(address)
	return !l.Has(address) || (isLoneLoopback && l.Err != nil)
}

// Record takes in an answer that was requested at askedAt, and reports whether the addresses have changed. After an
// error, the addresses stay, so that a running cluster outlives its name server.
func (l *List) Record(addresses []string, err error, askedAt, settle time.Duration) (changed bool) {
	l.Err = err
	l.MayBeBehind = false
	if err != nil {
		l.since = 0
		l.Shared = nil
		l.SharedBy = ""
		return false
	}
	l.recordNamed(addresses, askedAt)
	changed = !slices.Equal(addresses, l.Addresses)
	if changed {
		l.Addresses = addresses
		l.Digest = fmt.Sprintf("%.12x", sha256.Sum256([]byte(strings.Join(addresses, " "))))
		l.changes++
	}
	l.AskedAt = askedAt
	if changed || l.since == 0 {
		l.since = askedAt
	}
	if l.Settled(settle) {
		l.changes = 0
	}
	return changed
}

func (l *List) recordNamed(addresses []string, askedAt time.Duration) {
	for _, address := range addresses {
		l.lastNamed[address] = askedAt
	}
}

// Settled reports whether the answers have had the same addresses, and no error, for the given time.
func (l *List) Settled(settle time.Duration) bool { return l.since != 0 && l.AskedAt-l.since >= settle }

// KeepsChanging reports whether the answers look like samples, since they change without ever settling.
func (l *List) KeepsChanging() bool { return l.changes > sampleChanges }

// NamedAt returns when an answer has last named address, if that is still remembered.
func (l *List) NamedAt(address string) (at time.Duration, ok bool) {
	at, ok = l.lastNamed[address]
	return at, ok
}

// Remembered returns the addresses that any answer has named, until they are forgotten.
func (l *List) Remembered() []string { return slices.Collect(maps.Keys(l.lastNamed)) }

// WasNamed reports whether an answer has named address, which is still remembered.
func (l *List) WasNamed(address string) bool {
	_, ok := l.lastNamed[address]
	return ok
}

// Forget drops what is remembered of an address that has left the list.
func (l *List) Forget(address string) { delete(l.lastNamed, address) }
