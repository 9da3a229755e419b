package lab

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
)

// Links join clients with replicas within the process. What is sent over a link arrives whole and in order,
// or late, or not at all.
type Links struct {
	node  func(replica uint64) any // a *quorumlock.Node, or nil if it is down
	ended func(error)              // is told why a replica ended a link; may be nil

	Caller link.Caller    // as replicas know all clients; it is not to change while one connects
	Served sync.WaitGroup // links that replicas serve

	mu     sync.Mutex
	held   map[uint64]bool // replicas that say and hear nothing for now
	change chan struct{}   // closed, and made anew, when something else may pass
}

// NewLinks returns links to the replicas that node returns. If ended is set, it is told why a replica ended a link.
func NewLinks(node func(replica uint64) any, ended func(error)) *Links {
	return &Links{node: node, ended: ended, held: make(map[uint64]bool), change: make(chan struct{})}
}

// Hold holds back what a replica and its clients say to each other, as while its process is stopped.
func (l *Links) Hold(replica uint64, yes bool) { l.alter(func() { l.held[replica] = yes }) }

func (l *Links) alter(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	close(l.change)
	l.change = make(chan struct{})
}

// A Way is that of one client to the replicas.
type Way struct {
	l *Links

	// All is guarded by l.mu.
	to    []uint64 // replicas that can be reached, the next one first
	held  bool
	is    Faults
	links [][2]*end
}

// Faults are what befalls a way. The first of two is about what the client says, the second about what
// it is told.
type Faults struct {
	Hold  [2]bool          // it arrives once this is over, even if the link has ended since
	Lose  [2]bool          // it gets lost, as all that follows over the same link
	Delay [2]time.Duration // it is late
}

// NewWay returns a way without faults.
func (l *Links) NewWay(replicas ...uint64) *Way { return &Way{l: l, to: replicas} }

// Is sets what befalls the way.
func (w *Way) Is(f Faults) { w.l.alter(func() { w.is = f }) }

// Hold holds back everything, as while the client's process is stopped.
func (w *Way) Hold(yes bool) { w.l.alter(func() { w.held = yes }) }

// Reach says which replicas the client can reach with its next links.
func (w *Way) Reach(replicas ...uint64) { w.l.alter(func() { w.to = slices.Clone(replicas) }) }

// Cut ends all links. What is under way in them is lost.
func (w *Way) Cut() {
	w.l.alter(func() {
		for _, ends := range w.links {
			ends[0].end()
			ends[1].end()
		}
		w.links = nil
	})
}

// Dial makes a link to the next replica.
func (w *Way) Dial(context.Context) (link.Stream, error) {
	l := w.l
	l.mu.Lock()
	if len(w.to) == 0 {
		l.mu.Unlock()
		return nil, errors.New("lab: no replica can be reached")
	}
	replica := w.to[0]
	w.to = append(w.to[1:], replica)
	l.mu.Unlock()
	node := l.node(replica)
	if node == nil {
		return nil, errors.New("lab: connection refused")
	}
	up, down := newPipe(w, replica, 0), newPipe(w, replica, 1)
	mine, theirs := newEnd(down, up), newEnd(up, down)
	l.mu.Lock()
	w.links = append(slices.DeleteFunc(w.links, func(ends [2]*end) bool { return ends[0].over() && ends[1].over() }), [2]*end{mine, theirs})
	l.mu.Unlock()
	caller := l.Caller
	if caller.MaxClients == 0 {
		caller.MaxClients = 1000
	}
	l.Served.Go(func() {
		err := link.Serve(context.Background(), node, &caller, theirs)
		if l.ended != nil {
			l.ended(err)
		}
	})
	return mine, nil
}

// A pipe is one direction of a link.
type pipe struct {
	way     *Way
	replica uint64
	which   int           // of Faults
	more    chan struct{} // has a token when there may be more

	// Guarded by the mu of all links.
	frames []frame
	lost   bool // what was sent, and so all that follows
}

type frame struct {
	bytes []byte
	last  bool // the link ends here
	due   time.Time
}

func newPipe(w *Way, replica uint64, which int) *pipe {
	return &pipe{way: w, replica: replica, which: which, more: make(chan struct{}, 1)}
}

func (p *pipe) put(f frame) {
	l := p.way.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.lost = p.lost || p.way.is.Lose[p.which]; p.lost {
		return
	}
	f.due = time.Now().Add(p.way.is.Delay[p.which])
	p.frames = append(p.frames, f)
	select {
	case p.more <- struct{}{}:
	default:
	}
}

// take returns the next frame if it has arrived, and otherwise what to wait for.
func (p *pipe) take() (f frame, ok bool, late time.Duration, change <-chan struct{}) {
	l := p.way.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(p.frames) == 0 || p.way.is.Hold[p.which] || p.way.held || l.held[p.replica] {
		return f, false, 0, l.change
	}
	f = p.frames[0]
	if late = time.Until(f.due); late > 0 {
		return f, false, late, l.change
	}
	p.frames = p.frames[1:]
	return f, true, 0, nil
}

// An end is that of a client or a replica.
type end struct {
	in, out *pipe
	closed  chan struct{}
	end     func()
}

func newEnd(in, out *pipe) *end {
	e := &end{in: in, out: out, closed: make(chan struct{})}
	e.end = sync.OnceFunc(func() { close(e.closed) })
	return e
}

func (e *end) over() bool {
	select {
	case <-e.closed:
		return true
	default:
		return false
	}
}

var errClosed = errors.New("lab: link closed")

// Send implements link.Stream, as all of the methods below.
func (e *end) Send(b []byte) error {
	if e.over() {
		return errClosed
	}
	e.out.put(frame{bytes: slices.Clone(b)})
	return nil
}

func (e *end) Receive() ([]byte, error) {
	for !e.over() {
		f, ok, late, change := e.in.take()
		if ok {
			if f.last {
				break
			}
			return f.bytes, nil
		}
		var due <-chan time.Time
		if late > 0 {
			due = time.After(late)
		}
		select {
		case <-e.in.more:
		case <-change:
		case <-due:
		case <-e.closed:
		}
	}
	return nil, errClosed
}

// Close also tells the other end, once it has what was sent before.
func (e *end) Close() {
	if !e.over() {
		e.out.put(frame{last: true})
	}
	e.end()
}
