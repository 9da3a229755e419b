package work

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// Prefix starts the names of all locks of this package. They are not under the application's own prefixes. So one read
// finds all that fails, and no member of a spread is woken for it.
const Prefix = limits.StateLockPrefix

// A Kind is the start of the names of the locks with one type of value. The name of the work follows it.
type Kind string

// The kinds of locks.
const (
	OfElection Kind = Prefix + "election/" // an Election, from each process that has something to say about it
	OfSpread   Kind = Prefix + "spread/"   // Member, from each call of election.Spread
	OfSchedule Kind = Prefix + "schedule/" // a Schedule, from each call of election.Cron
	OfHistory  Kind = Prefix + "history/"  // a History, from some of those
)

// Member is the value of a lock of the kind OfSpread.
const Member = "{}"

// Lock returns the name of the lock for a singleton, a key, a spread's prefix or a job.
func (k Kind) Lock(name string) string { return string(k) + name }

// Cut is the reverse of Lock. ok is false for a lock of another kind.
func (k Kind) Cut(lock string) (name string, ok bool) { return strings.CutPrefix(lock, string(k)) }

// IsLock reports whether a lock belongs to this package.
func IsLock(name string) bool { return strings.HasPrefix(name, Prefix) }
