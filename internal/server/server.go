package server

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Server serves other processes from a local.State: Go clients over links, and hosted sessions.
type Server struct {
	*proc.Env
	cfg        Config
	local      *local.State
	groups     []*serverGroup
	complaints rate.Sometimes // about clients
	metered    link.Meter     // of links
	showing    sync.Mutex     // held while a client is shown the state for the first time; taken before all others

	// Env.Mu guards all below.
	served        map[uint64]*served    // clients whose links end here
	linked        int                   // how many there are, with those that are not known yet
	relayed       int                   // links of clients to slots of the fast tier that this replica passes on
	hosted        map[uint64]*hostedUse // sessions of other languages that were served here, by client
	guests        map[string]*guest     // to whom they belong
	routes        map[uint64]linkedTo   // through which replicas clients speak
	slow          bool                  // see SetSlow
	acquaintances acquaintances         // clients that the state does not have
}

// A Config has what differs between the server of a replica and that of a slot.
type Config struct {
	Reader  protocol.Reader // on a replica, of both tiers
	Members func(ctx context.Context) ([]locktype.Member, error)
	Quorum  func() context.Context // returns a context that ends once this replica knows that it has no quorum

	// One of these is nil.
	Slots Slots     // on a replica
	Slot  *SlotTerm // in a slot
}

// Slots is the way from a replica to the owners of the slots of the fast tier.
type Slots interface {
	// Dial returns the way to the owner of a slot.
	Dial(h protocol.SlotHello) link.Dial
	// Serve serves a client of a slot that this replica owns, until the stream ends.
	Serve(h protocol.SlotHello, s link.Stream)
	// OwnerOf returns the replica that owns a slot as far as this one knows, or 0.
	OwnerOf(slot int) uint64
	// LikelyOwners returns who owns each slot or would be asked to, as of a moment ago. The caller does not change it.
	LikelyOwners() []uint64
	// Forward puts a call to the owner of a slot.
	Forward(ctx context.Context, slot int, call SlotCall) error
}

// A SlotCall is what Slots.Forward sends. It is no pair of functions, since each variable that they share would be allocated.
type SlotCall interface {
	// Next returns the question to ask, or nil to stop. It is called again whenever the link ends, and is told whether there is one.
	Next(linked bool) *protocol.Question
	// Answer takes an answer, and reports whether it wants more.
	Answer(a protocol.HostedAnswer) bool
	// AskDirectly asks the server of a slot in this process, in the calling goroutine. It reports whether that has answered.
	AskDirectly(ctx context.Context, owner *Server) bool
}

// A serverGroup is a group with what is under way in it for clients.
type serverGroup struct {
	*local.Group
	srv *Server

	// Env.Mu guards these.
	clients  relay                          // what it has to say for clients
	blockers map[string]*locktype.HeldError // what clients are told of locks that an entry did not give them
}

// New returns the server of a state, and makes it the state's observer.
func New(ls *local.State, cfg Config) *Server {
	srv := &Server{Env: ls.Env, cfg: cfg, local: ls, complaints: rate.Sometimes{First: 10, Interval: time.Second}}
	for _, g := range ls.Groups {
		srv.groups = append(srv.groups, &serverGroup{Group: g, srv: srv})
	}
	ls.Observe(srv)
	ls.Holder.OnAbandoned(func(group int, c *wire.Command, hold uint64) { srv.groups[group].undoLocked(c, hold) })
	return srv
}

func (srv *Server) groupOf(name string) *serverGroup {
	return srv.groups[srv.local.GroupOf(name).Index]
}

// checkQuorum returns an error that says who is missing if this replica knows that it has no quorum. Env.Mu is not held.
func (srv *Server) checkQuorum() error {
	if srv.cfg.Quorum().Err() != nil {
		return srv.local.NoQuorum()
	}
	return nil
}

// Links returns how many clients are linked, or about to be.
func (srv *Server) Links() int {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	return srv.linked
}

// AddStats fills in the counters of links and hosted sessions. The first call starts the counting.
func (srv *Server) AddStats(s *locktype.Stats) {
	srv.metered.On.Store(true)
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	s.Links, s.LinkReceived, s.LinkSent = len(srv.served), srv.metered.Received.Load(), srv.metered.Sent.Load()
	for _, g := range srv.guests {
		s.Hosted += g.opened
	}
}
