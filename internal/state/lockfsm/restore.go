package lockfsm

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// restoreFSM reads a snapshot, for a version that speaks up to a level. Its errors match
// wire.ErrMalformed or wire.ErrVersion when it is the snapshot that is at fault.
func Restore(r io.Reader, speaks byte) (*FSM, error) { return restore(r, speaks, false) }

func restore(r io.Reader, speaks byte, excerpt bool) (*FSM, error) {
	src, head, err := wire.ReadSnapshot(r)
	if err == nil && head.Level > speaks {
		err = &wire.VersionError{Version: head.Level}
	}
	if err != nil {
		return nil, err
	}
	f := New(speaks)
	f.level, f.token, f.origin, f.clients = head.Level, head.Token, head.Origin, head.Clients
	f.registry, f.identity = head.Registry, head.Identity
	for _, p := range head.Pairs {
		f.pair(p.Replica, p.Storage)
	}
	f.effects = nil
	for _, b := range head.Bindings {
		f.parents[b.Client] = b.Parent
	}
	for i := range head.Jobs {
		f.jobs[head.Jobs[i].Name] = &head.Jobs[i]
	}
	for p := range f.registry.Processes() {
		if wire.IsClient(p) {
			f.clientNumbers[p.Key] = p.Replica
		}
		for s := range p.Sessions() {
			f.table.enroll(s.ID)
		}
	}
	f.table.init()
	numbers := make(map[sessions.ID][]uint64)
	for {
		l, err := src.Queue()
		if err == io.EOF {
			if err = f.checkNumbers(numbers); err == nil && excerpt {
				return f, nil // who else is in its queues is not known, and it counts no times
			}
			if err = errors.Join(err, f.checkQueues(), f.adoptHosted(head.Hosted)); err == nil {
				f.resume()
				return f, nil
			}
		} else if err == nil {
			err = f.adopt(l, numbers)
		}
		if err != nil {
			return nil, err
		}
	}
}

// checkNumbers reports a session that has two claims under one number. One on
// several names counts once, so it is counted only now that its parts are joined.
func (f *FSM) checkNumbers(numbers map[sessions.ID][]uint64) error {
	for l := range f.table.allQueues {
		for _, side := range []func(func(*queue.Claim) bool){l.Holders(), l.Waiters()} {
			for c := range side {
				if c.Joint() && c.Parts()[0] == c {
					numbers[c.Session] = append(numbers[c.Session], c.Seq)
				}
			}
		}
	}
	for id, own := range numbers {
		slices.Sort(own)
		for i := range own[1:] {
			if own[i] == own[i+1] {
				return fmt.Errorf("%w: claim %s/%d stands twice", wire.ErrMalformed, id, own[i])
			}
		}
	}
	return nil
}

// adopt takes over a queue from a snapshot, lets its lock delays run, and notes the numbers
// of its claims but for those on several names.
func (f *FSM) adopt(l *queue.Queue, numbers map[sessions.ID][]uint64) error {
	if l.Empty() || f.table.queue(l.Name) != nil || f.table.full(PageOf(Hash(l.Name)), 1) {
		return fmt.Errorf("%w: queue %q is empty, stands twice, or is one too many", wire.ErrMalformed, l.Name)
	}
	for _, side := range []func(func(*queue.Claim) bool){l.Holders(), l.Waiters()} {
		for c := range side {
			if err := f.checkClaim(c); err != nil {
				return fmt.Errorf("%w: %q: claim %s/%d %w", wire.ErrMalformed, l.Name, c.Session, c.Seq, err)
			}
			if !c.Joint() {
				numbers[c.Session] = append(numbers[c.Session], c.Seq)
			}
		}
	}
	for _, b := range l.Delays() {
		id := TimeID{Hold: b.ID, What: LockDelay}
		if _, twice := f.times[id]; twice || b.ID > uint64(f.token) {
			return fmt.Errorf("%w: %q: delay %d stands twice or was never numbered", wire.ErrMalformed, l.Name, b.ID)
		}
		f.times[id] = runningTime{line: l, d: b.For}
	}
	f.table.adopt(l)
	return nil
}

// adopt takes over a queue that a snapshot holds.
func (t *table) adopt(l *queue.Queue) {
	s := spotOf(Hash(l.Name), l.Name)
	if c := l.Alone(); c != nil {
		t.holdClaim(s, c)
		return
	}
	t.addQueue(s.page, l)
	t.n++
	for c := range l.Holders() {
		t.adoptClaim(c)
	}
	for c := range l.Waiters() {
		t.adoptClaim(c)
		t.members[t.member(c.Session)].places++
	}
}

// adoptClaim indexes a claim that a snapshot holds. Of several names, the first one
// is kept.
func (t *table) adoptClaim(c *queue.Claim) {
	if c.Is(queue.Leaving) {
		return
	}
	if first := t.members[t.member(c.Session)].claims[c.Seq]; first == nil || c.Queue().Name < first.Queue().Name {
		t.index(c)
	}
}

func (f *FSM) checkClaim(c *queue.Claim) error {
	switch p := f.registry.Process(c.Session.Replica, c.Session.Epoch); {
	case c.Token > f.token:
		return fmt.Errorf("has token %s, which was never granted", c.Token)
	case c.Is(queue.Leaving) && c.Holds():
		return nil // its session may be over
	case f.table.member(c.Session) == 0:
		return errors.New("belongs to a session that is not in the registry")
	case c.Seq > p.Claimed:
		return errors.New("was never numbered")
	}
	return nil
}

// checkQueues reports a lock that nobody is in the way of and that another session waits
// for. That can be told only when every queue was read.
func (f *FSM) checkQueues() error {
	for l := range f.table.allQueues {
		if l.Next() != nil {
			return fmt.Errorf("%w: %q: a waiter that nobody is in the way of", wire.ErrMalformed, l.Name)
		}
	}
	return nil
}

// resume lets the times of claims run that ran when the snapshot was taken, as adopt
// did with those of lock delays. Whoever counts them begins anew, so none is cut short.
func (f *FSM) resume() {
	for l := range f.table.allQueues {
		for c := range l.Waiters() {
			if _, lapses := f.lapse(c.Session, c.Seq); f.isHosted(c.Session) && !lapses {
				f.times[TimeID{c.Session, c.Seq, Await}] = runningTime{claim: c, d: f.registry.Session(c.Session).TTL}
			}
		}
		for c := range l.Holders() {
			if c.Terms == nil {
				continue
			}
			if c.Terms.MinHold > 0 && !c.Is(queue.Matured) {
				f.times[TimeID{c.Session, c.Seq, MinHold}] = runningTime{claim: c, d: c.Terms.MinHold}
			}
			if c.Is(queue.Started) && !c.Is(queue.Leaving) && c.Terms.MaxHold > 0 {
				f.times[TimeID{c.Session, c.Seq, MaxHold}] = runningTime{claim: c, d: c.Terms.MaxHold}
			}
		}
	}
}
