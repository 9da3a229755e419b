package lab

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
)

// A Server is the node that a link leads to. It is an interface, because the tests of the core use this package.
type Server interface {
	CheckServing() *link.NoReplicaError
	Serve(ctx context.Context, c *link.Caller, s link.Stream) error
}

// Links is an in-process transport for links, the connections between clients and replicas. A link delivers frames
// intact and in order, but faults can delay or drop them.
type Links struct {
	node    func(replica uint64) Server // returns nil if the replica is down
	onClose func(error)                 // called with the reason when a replica closes a link; may be nil

	Caller  link.Caller    // the identity of every client; must not change while a client connects
	Serving sync.WaitGroup // counts the links that replicas are serving

	mu      sync.Mutex
	paused  map[uint64]bool // replicas whose traffic is held back
	changed chan struct{}   // closed and replaced when the faults change
}

// NewLinks returns a transport to the replicas that node returns. If onClose is not nil, it is called with the reason
// whenever a replica closes a link.
func NewLinks(node func(replica uint64) Server, onClose func(error)) *Links {
	return &Links{node: node, onClose: onClose, paused: make(map[uint64]bool), changed: make(chan struct{})}
}

// SetPaused sets whether the traffic between a replica and its clients is held back, as if its process were suspended.
func (l *Links) SetPaused(replica uint64, paused bool) {
	l.update(func() { l.paused[replica] = paused })
}

// update calls f with l.mu held, and wakes all blocked receivers.
func (l *Links) update(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	close(l.changed)
	l.changed = make(chan struct{})
}

// A Route is one client's network path to the replicas. Faults are injected per route.
type Route struct {
	l *Links

	// The fields below are guarded by l.mu.
	reachable []uint64 // reachable replicas, in dial order
	paused    bool
	faults    Faults
	links     [][2]*endpoint
}

// Faults are the faults of a route. Index 0 applies to frames from the client, and index 1 to frames to the client.
type Faults struct {
	Hold  [2]bool          // hold frames back until cleared, even if the sender closes the link meanwhile
	Drop  [2]bool          // drop frames; after one drop, the link drops all later frames in that direction
	Delay [2]time.Duration // delay each frame
}

// NewRoute returns a route to the given replicas, without faults.
func (l *Links) NewRoute(replicas ...uint64) *Route { return &Route{l: l, reachable: replicas} }

// SetFaults replaces the route's faults.
func (r *Route) SetFaults(f Faults) { r.l.update(func() { r.faults = f }) }

// SetPaused sets whether all traffic is held back, as if the client's process were suspended.
func (r *Route) SetPaused(paused bool) { r.l.update(func() { r.paused = paused }) }

// SetReachable sets the replicas that the client can reach with new links.
func (r *Route) SetReachable(replicas ...uint64) {
	r.l.update(func() { r.reachable = slices.Clone(replicas) })
}

// Cut closes all of the route's links. Frames in flight are lost.
func (r *Route) Cut() {
	r.l.update(func() {
		for _, ends := range r.links {
			ends[0].markClosed()
			ends[1].markClosed()
		}
		r.links = nil
	})
}

// Dial opens a link to the next reachable replica, in round-robin order.
func (r *Route) Dial(context.Context) (link.Stream, error) {
	l := r.l
	l.mu.Lock()
	if len(r.reachable) == 0 {
		l.mu.Unlock()
		return nil, errors.New("lab: no replica can be reached")
	}
	replica := r.reachable[0]
	r.reachable = append(r.reachable[1:], replica)
	l.mu.Unlock()
	return r.dialReplica(replica)
}

// NewDial returns a function like Dial that has a rotation of its own, through the given replicas. It ignores
// SetReachable.
func (r *Route) NewDial(replicas ...uint64) link.Dial {
	var dials atomic.Uint64
	return func(context.Context) (link.Stream, error) {
		turn := dials.Add(1) - 1
		return r.dialReplica(replicas[turn%uint64(len(replicas))])
	}
}

func (r *Route) dialReplica(replica uint64) (link.Stream, error) {
	l := r.l
	node := l.node(replica)
	if node == nil {
		return nil, errors.New("lab: connection refused")
	}
	if err := node.CheckServing(); err != nil {
		return nil, err
	}
	up, down := newPipe(r, replica, 0), newPipe(r, replica, 1)
	clientEnd, replicaEnd := newEndpoint(down, up), newEndpoint(up, down)
	l.mu.Lock()
	r.links = append(slices.DeleteFunc(r.links, func(ends [2]*endpoint) bool { return ends[0].isClosed() && ends[1].isClosed() }), [2]*endpoint{clientEnd, replicaEnd})
	l.mu.Unlock()
	caller := l.Caller
	if caller.MaxClients == 0 {
		caller.MaxClients = 1000
	}
	l.Serving.Go(func() {
		err := node.Serve(context.Background(), &caller, replicaEnd)
		replicaEnd.Close() // an instance without a replica leaves it open
		if l.onClose != nil {
			l.onClose(err)
		}
	})
	return clientEnd, nil
}

// A pipe is one direction of a link.
type pipe struct {
	route   *Route
	replica uint64
	dir     int           // index into the arrays of Faults
	wake    chan struct{} // signaled when a frame is queued

	// The fields below are guarded by Links.mu.
	frames   []frame
	dropping bool // a frame was dropped, so all later frames are too
}

type frame struct {
	bytes     []byte
	eof       bool // marks the end of the stream
	deliverAt time.Time
}

func newPipe(r *Route, replica uint64, dir int) *pipe {
	return &pipe{route: r, replica: replica, dir: dir, wake: make(chan struct{}, 1)}
}

func (p *pipe) enqueue(f frame) {
	l := p.route.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.dropping = p.dropping || p.route.faults.Drop[p.dir]; p.dropping {
		return
	}
	f.deliverAt = time.Now().Add(p.route.faults.Delay[p.dir])
	p.frames = append(p.frames, f)
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// dequeue returns the next frame if it is deliverable. Otherwise it returns the frame's remaining delay, if any, and a
// channel that is closed when the faults change.
func (p *pipe) dequeue() (f frame, ok bool, delay time.Duration, changed <-chan struct{}) {
	l := p.route.l
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(p.frames) == 0 || p.route.faults.Hold[p.dir] || p.route.paused || l.paused[p.replica] {
		return f, false, 0, l.changed
	}
	f = p.frames[0]
	if delay = time.Until(f.deliverAt); delay > 0 {
		return f, false, delay, l.changed
	}
	p.frames = p.frames[1:]
	return f, true, 0, nil
}

// An endpoint is the client's or the replica's side of a link. It implements link.Stream.
type endpoint struct {
	in, out    *pipe
	closed     chan struct{}
	markClosed func()
}

func newEndpoint(in, out *pipe) *endpoint {
	e := &endpoint{in: in, out: out, closed: make(chan struct{})}
	e.markClosed = sync.OnceFunc(func() { close(e.closed) })
	return e
}

func (e *endpoint) isClosed() bool {
	select {
	case <-e.closed:
		return true
	default:
		return false
	}
}

var errClosed = errors.New("lab: link closed")

// Send queues a copy of b for the other endpoint.
func (e *endpoint) Send(b []byte) error {
	if e.isClosed() {
		return errClosed
	}
	e.out.enqueue(frame{bytes: slices.Clone(b)})
	return nil
}

func (e *endpoint) Receive() ([]byte, error) {
	for !e.isClosed() {
		f, ok, delay, changed := e.in.dequeue()
		if ok {
			if f.eof {
				break
			}
			return f.bytes, nil
		}
		var due <-chan time.Time
		if delay > 0 {
			due = time.After(delay)
		}
		select {
		case <-e.in.wake:
		case <-changed:
		case <-due:
		case <-e.closed:
		}
	}
	return nil, errClosed
}

// Close closes the endpoint. The other endpoint sees the close after the frames that were sent before it.
func (e *endpoint) Close() {
	if !e.isClosed() {
		e.out.enqueue(frame{eof: true})
	}
	e.markClosed()
}
