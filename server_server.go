package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/memlog"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A server serves other processes from a localState: Go clients over links, and hosted sessions.
type server struct {
	*env
	cfg        serverConfig
	local      *localState
	groups     []*serverGroup
	complaints rate.Sometimes // about clients
	metered    link.Meter     // of links
	showing    sync.Mutex     // held while a client is shown the state for the first time; taken before all others

	// n.mu guards all below.
	served        map[uint64]*served    // clients whose links end here
	linked        int                   // how many there are, with those that are not known yet
	relayed       int                   // links of clients to slots of the fast tier that this replica passes on
	hosted        map[uint64]*hostedUse // sessions of other languages that were served here, by client
	guests        map[string]*guest     // to whom they belong
	routes        map[uint64]linkedTo   // through which replicas clients speak
	acquaintances acquaintances         // clients that the state does not have
}

// A serverConfig has what differs between the server of a replica and that of a slot.
type serverConfig struct {
	reader  reader // on a replica, of both tiers
	members func(ctx context.Context) ([]Member, error)
	quorum  func() context.Context // returns a context that ends once this replica knows that it has no quorum

	// One of these is nil.
	slots slotRouter // on a replica
	slot  *slotTerm  // in a slot
}

// A slotRouter is the way from a replica to the owners of the slots of the fast tier.
type slotRouter interface {
	// dial returns the way to the owner of a slot.
	dial(h slotHello) link.Dial
	// ownerOf returns the replica that owns a slot as far as this one knows, or 0.
	ownerOf(slot int) uint64
	// forward puts the questions of next to the owner of a slot until it returns nil, and passes the answer to each.
	// next is called again whenever the link ends, and is told whether there is one.
	forward(ctx context.Context, slot int, next func(linked bool) *question, each func(hostedAnswer) bool) error
}

// A serverGroup is a group with what is under way in it for clients.
type serverGroup struct {
	*localGroup
	n *server

	// n.mu guards these.
	clients  relay                 // what it has to say for clients
	blockers map[string]*HeldError // what clients are told of locks that an entry did not give them
}

// newServer returns the server of a state, and makes it the state's observer.
func newServer(ls *localState, cfg serverConfig) *server {
	n := &server{env: ls.env, cfg: cfg, local: ls, complaints: rate.Sometimes{First: 10, Interval: time.Second}}
	for _, g := range ls.groups {
		n.groups = append(n.groups, &serverGroup{localGroup: g, n: n})
	}
	ls.observe(n)
	ls.holder.onAbandoned(func(group int, c *wire.Command, hold uint64) { n.groups[group].undoLocked(c, hold) })
	return n
}

func (n *server) groupOf(name string) *serverGroup { return n.groups[n.local.groupOf(name).index] }

// checkQuorum returns an error that says who is missing if this replica knows that it has no quorum. n.mu is not held.
func (n *server) checkQuorum() error {
	if n.cfg.quorum().Err() != nil {
		return n.local.NoQuorum()
	}
	return nil
}

// links returns how many clients are linked, or about to be.
func (n *server) links() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.linked
}

// addStats fills in the counters of links and hosted sessions. The first call starts the counting.
func (n *server) addStats(s *Stats) {
	n.metered.On.Store(true)
	n.mu.Lock()
	defer n.mu.Unlock()
	s.Links, s.LinkReceived, s.LinkSent = len(n.served), n.metered.Received.Load(), n.metered.Sent.Load()
	for _, g := range n.guests {
		s.Hosted += g.opened
	}
}

// clientLevel is the lowest feature level that knows clients.
const clientLevel = 6

// resumeLevel is the lowest one that knows clients that can be resumed.
const resumeLevel = 8

// bundleLevel is the lowest feature level that knows entries with those of several clients.
const bundleLevel = 8

var (
	errOtherLink = errors.New("quorumlock: client has another link")
	errEarly     = errors.New("quorumlock: this replica is not ready")
	errIdle      = fmt.Errorf("%w: its batches have no effect", errLink)
)

var (
	errSlow      = errors.New("quorumlock: client reads too slowly")
	errForgotten = errors.New("quorumlock: client was forgotten: it was not renewed")
	errFull      = errors.New("quorumlock: this replica has as many clients as it may have")
)

const (
	// maxFrames is how many frames a second are read of a client, and maxIdle how many of its batches in a row
	// may have no effect. An honest client comes near neither.
	maxFrames, maxIdle = 1 << 15, 100
	// maxQuestions is how many reads of a client may be under way, and maxStreams how many watches and lists.
	maxQuestions = 64
	maxStreams   = 1000
	// maxTold is of how many holders a client is told that does not get a lock.
	maxTold = 16
)

const (
	// maxLate is how many requests of a client may wait for a decision of the application.
	maxLate = 1 << 13
	// maxWaiting is how many bytes may wait for a client that is slow to read, beside what it is shown of the
	// state. Beyond that its link ends, and it is shown the state when it comes again.
	maxWaiting = 32 << 20
)

const (
	// maxEnrolments is how many new clients a second a guest may bring, and enrolmentBurst how many at once.
	maxEnrolments, enrolmentBurst = 512, 4096
)

// A slotTerm is the ownership of a slot of the fast tier, as the slot's server needs it.
type slotTerm struct {
	slot int
	left func() time.Duration // for how long this replica certainly owns the slot
	log  *memlog.Log
}
