package router

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unique"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/routing"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/sessions"
)

// watchRetryDelay is the wait after a watch was refused.
const watchRetryDelay = 2 * time.Second

var (
	errUnknownKey = errors.New("the key is not in the list")
	errNoOwner    = errors.New("no process holds its lock")
	errNotSynced  = errors.New("this process has yet to hear from the cluster")
	errNotRunHere = errors.New("no process holds its lock, and this one calls neither election.Spread with the route's prefix nor election.Run with its name")
)

// An owner is the holder of an election's lock. It may be out of date, so only its own term lets it handle a request.
type owner struct {
	session sessions.ID
	token   fencing.Token
	value   unique.Handle[string] // all keys of a process have the same
}

// owners finds the owners of some elections in memory.
type owners interface {
	// find returns the owner of an election, or one of the errors above, or the error of the watch.
	find(name string) (owner, error)
}

// keepWatching calls watch again after each error, until the node closes.
func (r *Router) keepWatching(watch func()) {
	for r.lifetime.Err() == nil {
		watch()
		select {
		case <-time.After(watchRetryDelay):
		case <-r.lifetime.Done():
		}
	}
}

// A leader follows the owner of a singleton.
type leader struct {
	table *routing.Table
	last  atomic.Pointer[observation]
}

type observation struct {
	owner
	err error
}

func watchLeader(r *Router, name string) *leader {
	l := &leader{table: r.table}
	l.last.Store(&observation{err: errNotSynced})
	go r.keepWatching(func() {
		for current, err := range election.Observe(r.lifetime, r.node, name) {
			if err == nil && current.None() {
				err = errNoOwner
			}
			l.last.Store(&observation{owner{current.Session, current.Token, unique.Make(current.Value)}, err})
		}
	})
	return l
}

func (l *leader) find(name string) (owner, error) {
	last := l.last.Load()
	if last.err == errNoOwner && l.table.Gate(name) == nil {
		return owner{}, errNotRunHere
	}
	return last.owner, last.err
}

// spreadOwners follows the owners of the keys of a spread. It does not use the view of this process's member, because
// requests still need their owners after that member has left.
type spreadOwners struct {
	table  *routing.Table
	prefix string

	mu      sync.RWMutex
	current *holders // nil until the first snapshot is complete
	err     error    // of the watch, until the next snapshot is complete
}

// holders has the holders of the locks under a prefix.
type holders struct {
	owners  map[string]owner
	members map[sessions.ID]bool
}

func newHolders() *holders {
	return &holders{owners: make(map[string]owner), members: make(map[sessions.ID]bool)}
}

func watchSpread(r *Router, prefix string) *spreadOwners {
	s := &spreadOwners{table: r.table, prefix: prefix, err: errNotSynced}
	go r.keepWatching(func() {
		next := newHolders() // requests use the former holders until a new snapshot is complete
		for e, err := range r.node.Watch(r.lifetime, prefix) {
			s.mu.Lock()
			switch {
			case err != nil:
				s.err = err
			case e.Kind == quorumlock.EventMissed:
				next = newHolders()
			case e.Kind == quorumlock.EventSynced:
				s.current, s.err = next, nil
			default:
				next.apply(&e, prefix+spread.LockSuffix)
			}
			s.mu.Unlock()
		}
	})
	return s
}

func (h *holders) apply(e *quorumlock.Event, membersLock string) {
	o, isOwned := h.owners[e.Name]
	isOwner := isOwned && o.session == e.Session
	switch e.Kind {
	case quorumlock.EventSnapshot:
		for _, l := range e.Locks {
			for _, holder := range l.Holders {
				h.apply(&quorumlock.Event{
					Kind: quorumlock.EventGranted, Name: l.Name, Session: holder.Session, Token: holder.Token, Mode: holder.Mode, Value: holder.Value,
				}, membersLock)
			}
		}
	case quorumlock.EventGranted:
		if e.Name == membersLock {
			h.members[e.Session] = true
		} else if e.Mode == quorumlock.ModeExclusive {
			h.owners[strings.Clone(e.Name)] = owner{e.Session, e.Token, unique.Make(e.Value)} // the name may be part of a large message
		}
	case quorumlock.EventValue:
		if isOwner {
			o.value = unique.Make(e.Value)
			h.owners[strings.Clone(e.Name)] = o
		}
	case quorumlock.EventReleased, quorumlock.EventLost:
		if e.Name == membersLock {
			delete(h.members, e.Session)
		} else if isOwner {
			delete(h.owners, e.Name)
		}
	}
}

func (s *spreadOwners) find(name string) (owner, error) {
	o, isMember, err := s.holderOf(name)
	if isMember {
		return o, nil
	}
	// The key comes from outside. It must not lead to another lock under the prefix, whose value might look like an address.
	switch listing := s.table.Listing(s.prefix, name[len(s.prefix):]); {
	case listing == routing.Listed:
		return o, err
	case listing == routing.Unlisted && err != errNotSynced:
		return owner{}, errUnknownKey
	case err != nil && err != errNoOwner:
		return owner{}, err
	case listing == routing.NoSpread:
		return owner{}, errNotRunHere
	}
	return owner{}, errNoOwner
}

// holderOf returns the exclusive holder of a lock, and whether that is a member of the spread.
func (s *spreadOwners) holderOf(name string) (o owner, isMember bool, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.err != nil {
		return owner{}, false, s.err
	}
	o, isOwned := s.current.owners[name]
	if !isOwned {
		return owner{}, false, errNoOwner
	}
	return o, s.current.members[o.session], nil
}
