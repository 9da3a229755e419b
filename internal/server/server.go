package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Server serves Go clients from the replicated state in this process. It handles client connections (links),
// handshakes, queries, and the notices that report effects (results of applied entries) to a client. Two types embed
// it: Replica serves the locks that Raft replicates, and Slot serves one slot (a shard of the in-memory fast tier).
type Server struct {
	*proc.Env   // the node's environment: its mutex Mu, clocks and settings
	backend     tierBackend
	local       *local.State
	reader      protocol.Reader
	tenants     *tenant.Registry
	groups      []*serverGroup
	warnLimiter rate.Sometimes // rate-limits warnings about clients
	meter       link.Meter     // counts the bytes sent and received on links
	snapshotMu  sync.Mutex     // held while a new link gets its snapshot; taken before all other locks

	slotHandshakes handshakeGate // for links to slots, which a replica relays and a slot serves

	// Env.Mu guards the fields below.
	conns      map[uint64]*clientConn // established links, by the number that the cluster assigned to each client
	numClients int                    // the number of links, including those in their handshake
	slowEnded  chan struct{}          // closed when this replica is no longer slow; nil while it is not
}

// A tierBackend is the part of a server that differs between a Replica and a Slot.
type tierBackend interface {
	// checkHello returns an error if the client must be rejected, and adds the details of the rejection to w.
	// capacityErr is ErrFull if the server has no capacity for the client, and nil otherwise.
	checkHello(cc *clientConn, w *protocol.Welcome, capacityErr error) error
	// chooseClientNumber returns the client number to propose in the command that registers a client. A client that has
	// expired registers again under a new number. previous is the highest number that it has had, or 0.
	chooseClientNumber(g *serverGroup, previous uint64) (uint64, error)
	// fillWelcome adds the server's capabilities to the welcome of an accepted client.
	fillWelcome(cc *clientConn, w *protocol.Welcome)
	// handleEntry makes one attempt to append a client's entry to the log. The client retries until it sees the
	// effects. If mayBlock is false, handleEntry must not block the calling goroutine.
	handleEntry(cc *clientConn, g *serverGroup, entry []byte, mayBlock bool) error
	// maxLease returns the longest lease that a renewal may grant now, or false if only the session's TTL limits it.
	// The caller must hold Mu.
	maxLease() (lease time.Duration, capped bool)
	// handleBackendQuery answers the queries that only this backend supports. It returns protocol.ErrMalformed for
	// others.
	handleBackendQuery(ctx context.Context, cc *clientConn, q protocol.Query) (any, error)
}

// A serverGroup is one group (a log and its state machine) of a server.
type serverGroup struct {
	*local.Group
	srv *Server

	// heldErrors caches, by lock name, the error for requests that find the lock held. It is cleared after each applied
	// log entry. Env.Mu guards it.
	heldErrors map[string]*locktype.HeldError

	knownLevel atomic.Uint32 // a feature level that the group has reached
}

// acceptsVersion reports whether the group's feature level allows an entry of the given version. It rarely takes the state
// machine's lock, since the level only grows. Readers that wait for that lock all get it together, and the next log entry then
// waits until each of them has been scheduled.
func (g *serverGroup) acceptsVersion(version byte) bool {
	if uint32(version) <= g.knownLevel.Load() {
		return true
	}
	level := g.FeatureLevel()
	g.knownLevel.Store(uint32(level))
	return version <= level
}

func newServer(ls *local.State, tenants *tenant.Registry, reader protocol.Reader, backend tierBackend) *Server {
	srv := &Server{
		Env: ls.Env, backend: backend, local: ls, reader: reader, tenants: tenants, warnLimiter: rate.Sometimes{First: 10, Interval: time.Second},
		conns: make(map[uint64]*clientConn), slotHandshakes: newHandshakeGate(),
	}
	for _, g := range ls.Groups {
		srv.groups = append(srv.groups, &serverGroup{Group: g, srv: srv})
	}
	return srv
}

// Links returns the number of client connections, including those in their handshake.
func (s *Server) Links() int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.numClients
}
