package simtest

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Links connect clients with the replicas of a simulation, all in the same way.
type Links struct {
	*lab.Links
	Way *lab.Route

	Mu    sync.Mutex
	Nodes map[uint64]*quorumlock.Node
	Last  link.Stream // the client's end
	Ends  []error     // why links ended, as the replicas say
}

// NewLinks returns links to nodes, of which clients reach replicas 1 to 5.
func NewLinks(nodes map[uint64]*quorumlock.Node) *Links {
	l := &Links{Nodes: nodes}
	l.Links = lab.NewLinks(func(id uint64) lab.Server {
		if n := l.Node(id); n != nil {
			return door.Core(n)
		}
		return nil
	}, func(err error) {
		l.Mu.Lock()
		defer l.Mu.Unlock()
		l.Ends = append(l.Ends, err)
	})
	l.Way = l.NewRoute(1, 2, 3, 4, 5)
	return l
}

// Node is the replica that is reached under an id, or nil.
func (l *Links) Node(id uint64) *quorumlock.Node {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.Nodes[id]
}

// Dial is a link.Dial that notes its stream in Last.
func (l *Links) Dial(ctx context.Context) (link.Stream, error) {
	s, err := l.Way.Dial(ctx)
	l.Mu.Lock()
	defer l.Mu.Unlock()
	l.Last = s
	return s, err
}

// Cut ends all links. From then on, clients reach these replicas.
func (l *Links) Cut(to ...uint64) {
	l.Way.SetReachable(to...)
	l.Way.Cut()
}

// OpenClient opens a client that judges its leases by package time, and so in a bubble by the time of the bubble.
func OpenClient(ctx context.Context, o quorumlock.Options, dial link.Dial) (*quorumlock.Node, error) {
	return ConnectClient(ctx, o, link.Route{Dial: dial})
}

// ConnectClient is OpenClient with a whole route.
func ConnectClient(ctx context.Context, o quorumlock.Options, r link.Route) (*quorumlock.Node, error) {
	o.Logger = cmp.Or(o.Logger, testenv.Logger(nil))
	start := time.Now()
	probe.InstallClock(&o, clock.New(), func() time.Duration { return time.Since(start) + time.Hour })
	return door.Connect(ctx, o, r)
}

// DialRemote does in memory what the dialer and the handler of package remote do. A goroutine of serving serves the link
// until it ends or ctx does.
func DialRemote(ctx context.Context, n *quorumlock.Node, caller *link.Caller, serving *sync.WaitGroup) (link.Stream, error) {
	if err := door.Core(n).CheckServing(); err != nil {
		return nil, err
	}
	clientEnd, serverEnd := link.Pipe()
	serving.Go(func() {
		defer serverEnd.Close()
		_ = door.Core(n).Serve(ctx, caller, serverEnd) // the client sees why the link ended
	})
	return clientEnd, nil
}

// WhyEnded joins the reasons for which links have ended.
func (l *Links) WhyEnded() error {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return errors.Join(l.Ends...)
}

// Overheard is a client's end of a link that tells of what it hears.
type Overheard struct {
	link.Stream
	Tell func(frame []byte)
}

func (o Overheard) Receive() ([]byte, error) {
	frame, err := o.Stream.Receive()
	if err == nil {
		o.Tell(frame)
	}
	return frame, err
}

// WithoutStreams closes each link to a slot that a client opens within a connection, so that it dials one for each slot.
func WithoutStreams(dial link.Dial) link.Dial {
	return func(ctx context.Context) (link.Stream, error) {
		s, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		clientEnd, proxyEnd := link.Pipe()
		streams := mux.New(mux.Config{
			Send: proxyEnd.Send, Close: proxyEnd.Close, Accept: func(*mux.Stream) {}, MaxStreams: math.MaxInt, MaxUnread: math.MaxInt,
			Go: func(f func()) bool { go f(); return true },
		})
		go func() {
			defer streams.Close()
			for frame, err := s.Receive(); err == nil && proxyEnd.Send(frame) == nil; {
				frame, err = s.Receive()
			}
		}()
		return withoutStreams{clientEnd, s, streams}, nil
	}
}

// withoutStreams reads from Stream, which has the frames of both the replica and streams.
type withoutStreams struct {
	link.Stream
	replica link.Stream
	streams *mux.Conn
}

func (s withoutStreams) Send(frame []byte) error {
	if !protocol.IsStreamsFrame(frame) {
		return s.replica.Send(frame)
	}
	_, err := s.streams.Deliver(slices.Clone(frame))
	return err
}

func (s withoutStreams) Close() {
	s.replica.Close()
	s.Stream.Close()
}
