package dashboard

import (
	"strings"

	"github.com/quorumlock/quorumlock"
	lockqueue "github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A spreadIndex recognizes the keys of spreads. It maps the session of each member to the prefix of its spread. A prefix
// alone would not do: it may also cover another spread, unrelated locks, and keys that a process still runs with
// election.Run.
type spreadIndex map[sessions.ID]string

// add records the members if info is the shared lock of a spread, and reports whether it is.
func (x spreadIndex) add(info *quorumlock.LockInfo) (isSpread bool) {
	prefix, members := parseSpread(info)
	for _, m := range members {
		x[m.Session] = prefix
	}
	return len(members) > 0
}

// prefixOfKey returns the prefix of the spread that the lock is a key of. A member holds such a lock, or waits for it
// while nobody holds it.
func (x spreadIndex) prefixOfKey(info *quorumlock.LockInfo) (prefix string, ok bool) {
	switch {
	case info.Mode != lockqueue.Exclusive:
	case len(info.Holders) > 0:
		prefix, ok = x[info.Holders[0].Session]
	case len(info.Waiters) > 0:
		prefix, ok = x[info.Waiters[0].Session]
	}
	return prefix, ok && strings.HasPrefix(info.Name, prefix)
}

// blocksOutsider reports whether a key has a waiter that is neither a member nor a candidate of election.Run.
func (x spreadIndex) blocksOutsider(key *quorumlock.LockInfo) bool {
	for _, w := range key.Waiters {
		if _, isMember := x[w.Session]; !isMember && w.Value == "" {
			return true
		}
	}
	return false
}

// includes reports whether x has all members of other.
func (x spreadIndex) includes(other spreadIndex) bool {
	for session := range other {
		if _, ok := x[session]; !ok {
			return false
		}
	}
	return true
}
