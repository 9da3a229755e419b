package dashboard

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	lookPace    = 5 * time.Second // between two looks at the status
	longestSpan = 8 * lookPace    // that a point of a chart stands for
	keptSamples = 90              // an hour's
	keptChanges = 4096            // of locks; up to twice as many for a while
	keptNews    = 100
	// Changes of locks are followed while there are few: of a stream only an instant could
	// be kept, and to read it costs the replica some of its time.
	mostChanges  = 2000 // a second
	mostFollowed = 100_000
)

// A past is what a replica remembers for its pages: numbers of the last hour, the latest
// changes of locks, and what somebody who looks for a fault is told first.
type past struct {
	node *quorumlock.Node

	mu        sync.Mutex
	last      quorumlock.Status    // at the last look
	waits     quorumlock.Histogram // Stats.Waits at the last look
	looked    time.Time
	terms     map[int]uint64 // of the last leader of each group
	samples   []sample
	span      time.Duration // of each
	news      []api.Change  // about the cluster
	losses    []api.Change  // of locks
	changes   []api.Change
	since     time.Time // from when on changes are complete; zero while they are not followed
	owners    owners
	following bool
	allowance int // how many changes are followed until the next look
}

// remember returns the past of a node from now on. It ends with the node.
func remember(node *quorumlock.Node) *past {
	p := &past{node: node, span: lookPace, terms: make(map[int]uint64), owners: make(owners)}
	p.keep()
	return p
}

// A sample is what happened in the whole cluster within some time.
type sample struct {
	begun              time.Time
	took               time.Duration
	grants, queued     uint64
	waiting, elections int
	latency            buckets // of this process alone: the log does not say when others called
}

// keep looks from now on, until the node ends.
func (p *past) keep() {
	if p.look() {
		time.AfterFunc(lookPace, p.keep)
	}
}

// look compares the cluster with how it was at the last look, and reports whether there will
// be more to see.
func (p *past) look() (goesOn bool) {
	s, now := p.node.Status(), time.Now()
	if s.Err != nil || s.Client { // a client knows nothing of this
		return false
	}
	waits := p.node.Stats().Waits
	p.mu.Lock()
	defer p.mu.Unlock()
	pace := 0.0
	if p.last.Ready { // what came before was read from the log, and happened earlier
		if was, is := conditionOf(p.last), conditionOf(s); was.Level != is.Level {
			p.tellLocked(api.Change{Kind: is.Level, At: now, Cause: is.Text})
		}
		d := p.compareLocked(s, now)
		d.latency = buckets(waits.Counts).minus(p.waits.Counts)
		pace = float64(d.grants+d.queued) / d.took.Seconds()
		p.addLocked(d)
	}
	p.last, p.waits, p.looked = s, waits, now
	p.allowance = int(mostChanges * lookPace / time.Second)
	if s.Ready && !p.following && pace < mostChanges/4 && locksIn(s) <= mostFollowed {
		p.following = true
		go p.follow()
	}
	return true
}

// compareLocked returns what happened since the last look.
func (p *past) compareLocked(s quorumlock.Status, now time.Time) sample {
	d := sample{begun: p.looked, took: max(now.Sub(p.looked), time.Millisecond)}
	for i, g := range s.Groups {
		was := p.last.Groups[i]
		d.grants, d.queued, d.waiting = d.grants+g.Grants-was.Grants, d.queued+g.Queued-was.Queued, d.waiting+g.Waiting
		if g.Leader == 0 || p.terms[i] == g.Term {
			continue
		}
		if p.terms[i] != 0 {
			d.elections++
			c := api.Change{Kind: "leader", At: now, Cause: fmt.Sprintf("replica %d became leader", g.Leader)}
			if len(s.Groups) > 1 {
				c.Cause += fmt.Sprintf(" of group %d", i)
			}
			p.tellLocked(c)
		}
		p.terms[i] = g.Term
	}
	return d
}

// addLocked adds what happened since the last look. The first points of a chart are close to each
// other; they are joined as time goes by.
func (p *past) addLocked(d sample) {
	if n := len(p.samples); n > 0 && p.samples[n-1].took < p.span {
		p.samples[n-1] = p.samples[n-1].and(d)
		return
	}
	p.samples = append(p.samples, d)
	if len(p.samples) > keptSamples && p.span < longestSpan {
		for i := range keptSamples / 2 {
			p.samples[i] = p.samples[2*i].and(p.samples[2*i+1])
		}
		p.samples = append(p.samples[:keptSamples/2], d)
		p.span *= 2
	}
	p.samples = latest(p.samples, keptSamples)
}

// and joins a sample with the next one.
func (s sample) and(next sample) sample {
	return sample{
		begun: s.begun, took: s.took + next.took, grants: s.grants + next.grants, queued: s.queued + next.queued,
		waiting: max(s.waiting, next.waiting), elections: s.elections + next.elections, latency: s.latency.plus(next.latency),
	}
}

// tellLocked adds to the news. When a session ends, all its holds are lost: that is one.
func (p *past) tellLocked(c api.Change) {
	if c.Session == "" {
		p.news = latest(append(p.news, c), keptNews)
		return
	}
	if n := len(p.losses); n > 0 {
		if last := &p.losses[n-1]; last.Session == c.Session && last.Cause == c.Cause && c.At.Sub(last.At) < time.Second {
			last.Count = max(last.Count, 1) + 1
			return
		}
	}
	p.losses = latest(append(p.losses, c), keptNews)
}

// latest returns the last elements, at most so many.
func latest[E any](all []E, most int) []E { return all[max(len(all)-most, 0):] }

// follow notes the changes of locks until the node ends or there are too many.
func (p *past) follow() {
	shown := 0
	for e, err := range p.node.Watch(context.Background(), "") {
		shown += len(e.Locks)
		if err != nil || shown > mostFollowed || !p.add(e) {
			break
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.following, p.changes, p.since = false, nil, time.Time{}
}

func (p *past) add(e quorumlock.Event) (goesOn bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e.Kind {
	case quorumlock.EventSynced:
		p.since = time.Now()
	case quorumlock.EventMissed:
		p.changes, p.since = nil, time.Time{}
	}
	p.owners.complete(&e)
	if e.Name == "" {
		return true
	}
	c := viewChange(e)
	if p.changes = append(p.changes, c); len(p.changes) == 2*keptChanges {
		p.changes = slices.Clone(latest(p.changes, keptChanges))
		p.since = p.changes[0].At
	}
	if e.Kind == quorumlock.EventLost {
		p.tellLocked(c)
	}
	p.allowance--
	return p.allowance > 0
}

// Owners are those whom a watch has told of, by session: a loss is told when the session is gone.
type owners map[sessions.ID]string

// complete learns from an event, or adds what it lacks.
func (o owners) complete(e *quorumlock.Event) {
	if len(o) > mostFollowed {
		clear(o)
	}
	for _, l := range e.Locks {
		for _, h := range l.Holders {
			o[h.Session] = h.Owner
		}
	}
	switch {
	case e.Name == "":
	case e.Owner != "":
		o[e.Session] = e.Owner
	default:
		e.Owner = o[e.Session]
	}
}

// lately returns the news, the latest first. Up to half of them are about the cluster, however many locks are lost: that
// may be why they are.
func (p *past) lately(most int) []api.Change {
	p.mu.Lock()
	defer p.mu.Unlock()
	losses := latest(p.losses, most-min(len(p.news), most/2))
	all := slices.Concat(losses, latest(p.news, most-len(losses)))
	slices.SortStableFunc(all, func(a, b api.Change) int { return b.At.Compare(a.At) })
	return all
}

// of returns the latest changes of a lock, the latest first, and since when they are all
// there are.
func (p *past) of(name string, most int) (changes []api.Change, since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range slices.Backward(p.changes) {
		if c.Name != name {
			continue
		}
		if len(changes) == most {
			return changes, changes[most-1].At
		}
		changes = append(changes, c)
	}
	return changes, p.since
}
