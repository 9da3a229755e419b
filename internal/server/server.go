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
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Server serves Go clients from a local.State. It has what Replica and Slot share: the links of clients, their
// handshakes, their queries and their notices.
type Server struct {
	*proc.Env
	role       role
	local      *local.State
	reader     protocol.Reader
	tenants    *tenant.Registry
	groups     []*serverGroup
	complaints rate.Sometimes // limits the warnings about clients
	metered    link.Meter     // counts the bytes of links
	showing    sync.Mutex     // held while a new link gets its snapshot; taken before all other locks

	// Env.Mu guards all below.
	served map[uint64]*served // the links, by client number
	linked int                // the number of links, including those in their handshake
	slow   bool               // see SetSlow
}

// A role is the part of a server that differs between a replica and a slot of the fast tier.
type role interface {
	// screen returns why a client is rejected, and fills in what the client needs to know then. full is ErrFull or nil.
	screen(s *served, w *protocol.Welcome, full error) error
	// clientNumber returns the number to request for a new client, given the highest one that it has had before.
	clientNumber(g *serverGroup, former uint64) (uint64, error)
	// describe adds the server's capabilities to the welcome of an accepted client.
	describe(s *served, w *protocol.Welcome)
	// handleEntry makes one attempt to get an entry of a client into the log. The client repeats it until it sees the effects.
	handleEntry(s *served, g *serverGroup, entry []byte, mayBlock bool) error
	// leaseLimit returns the longest lease that an acknowledgement may give now, or false if there is no limit.
	leaseLimit() (time.Duration, bool)
	// query answers the queries that only this role knows. For any other it returns protocol.ErrMalformed.
	query(ctx context.Context, s *served, q protocol.Query) (any, error)
}

// A serverGroup is one group of a server's state.
type serverGroup struct {
	*local.Group
	srv *Server

	blockers map[string]*locktype.HeldError // caches the holders of the locks that the current entry did not grant; guarded by Env.Mu
}

func newServer(ls *local.State, tenants *tenant.Registry, reader protocol.Reader, r role) *Server {
	srv := &Server{
		Env: ls.Env, role: r, local: ls, reader: reader, tenants: tenants, complaints: rate.Sometimes{First: 10, Interval: time.Second},
	}
	for _, g := range ls.Groups {
		srv.groups = append(srv.groups, &serverGroup{Group: g, srv: srv})
	}
	return srv
}

func (srv *Server) groupOf(name string) *serverGroup {
	return srv.groups[srv.local.GroupOf(name).Index]
}

// Links returns how many clients are linked, or about to be.
func (srv *Server) Links() int {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	return srv.linked
}
