package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/memlog"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Slot serves the clients of one slot of the fast tier, on the replica that owns the slot. The slot's log is in
// memory, so an entry is applied in the goroutine that receives it.
type Slot struct {
	*Server
	cfg SlotConfig
}

// A SlotConfig has what a Slot needs from the slot's owner.
type SlotConfig struct {
	Slot int
	Log  *memlog.Log
	// Remaining returns how long this replica certainly still owns the slot.
	Remaining func() time.Duration
	// Forwarded answers a call of the lock service that another replica has forwarded, or returns false if that replica should
	// ask the next owner. alive is notified of each entry from that replica.
	Forwarded func(ctx context.Context, q *protocol.ServiceQuery, alive *proc.Broadcast) (protocol.ServiceResponse, bool)
}

// NewSlot returns the server of a slot, and makes it an observer of the slot's state.
func NewSlot(ls *local.State, tenants *tenant.Registry, cfg SlotConfig) *Slot {
	sl := &Slot{cfg: cfg}
	sl.Server = newServer(ls, tenants, ls, sl)
	ls.Observe(sl)
	return sl
}

// Serve serves a client until its link ends or the slot is closed.
func (sl *Slot) Serve(ctx context.Context, caller *link.Caller, stream link.Stream) error {
	return sl.serve(ctx, caller, stream, func(s *served, first []byte, handshakeTimer *clock.Timer) error {
		_, err := s.welcome(first)
		if handshakeTimer.Stop(); err != nil {
			return err
		}
		if caller.Replica {
			link.Direct(stream, s.handleInline, inProcessClient{sl, s})
		}
		if inner, ok := stream.(*mux.Stream); ok {
			inner.SetInlineHandler(s.handleInline)
		}
		return s.receiveLoop(nil)
	})
}

// handleInline is handleFrame in the goroutine that delivers a frame, which saves a goroutine switch but must not block. It
// returns false to leave the frame to receiveLoop: an entry that the slot cannot apply now, because it is paused or short of
// tokens, and most queries. Those of clients are rate-limited, and those from this process could outlive the link.
func (s *served) handleInline(frame []byte) (handled bool) {
	if len(frame) == 0 || frame[0] != protocol.FrameEntry && (frame[0] != protocol.FrameQuery || !s.carried || !s.caller.Replica) {
		return false
	}
	err := s.handleFrame(frame, false)
	if errors.Is(err, memlog.ErrWouldBlock) {
		return false
	}
	if err != nil {
		s.end(err)
	}
	return true
}

// handleEntry implements role.
func (sl *Slot) handleEntry(s *served, g *serverGroup, entry []byte, mayBlock bool) error {
	if !s.caller.Replica { // a replica is trusted
		var e wire.Entry
		if err := s.decode(g, entry, &e, sl.checkCommand); err != nil {
			return err
		}
		if err := s.weigh(g, &e); err != nil {
			return err
		}
		if s.full != nil {
			entry = s.admit(g, entry, &e)
		}
	}
	return s.applyAndNotify(func() error {
		if mayBlock {
			return sl.cfg.Log.Propose(s.ctx, entry)
		}
		return sl.cfg.Log.TryPropose(entry)
	})
}

// An inProcessClient is the link of a client that runs in the owner's process. Its entries need no encoding.
type inProcessClient struct {
	server *Slot
	link   *served
}

// ApplyEntry implements protocol.InProcessServer.
func (c inProcessClient) ApplyEntry(group int, e wire.Entry) {
	sl, s := c.server, c.link
	if err := s.applyAndNotify(func() error {
		return sl.cfg.Log.Apply(s.ctx, func(index uint64) { sl.groups[group].Machine.ApplyDecoded(index, &e) })
	}); err != nil {
		s.end(err)
	}
}

// applyAndNotify calls apply, and then sends the client its notices in the same goroutine, unless another one is sending.
func (s *served) applyAndNotify(apply func() error) error {
	s.srv.Mu.Lock()
	writes := !s.writing
	s.writing = true
	s.srv.Mu.Unlock()
	err := apply()
	s.entries.Notify()
	if writes {
		s.writeFor(4)
	}
	return err
}

// checkCommand rejects a command that belongs elsewhere. It would only take up memory, and appear in lists.
func (sl *Slot) checkCommand(_ *serverGroup, c *wire.Command) error {
	name, ok := c.Name, true
	switch c.Op {
	case wire.ClaimTick, wire.ForgetJob: // jobs are in the strict tier
		ok = false
	case wire.Take, wire.Linger:
		name, ok = c.Extras.Names[0], len(c.Extras.Names) == 1
	case wire.Acquire:
	default:
		return nil
	}
	if !ok || !shard.IsFast(name) || shard.SlotOf(name) != sl.cfg.Slot {
		return fmt.Errorf("%w: %s of something else in slot %d", protocol.ErrMalformed, c.Op, sl.cfg.Slot)
	}
	return nil
}

// screen implements role. The replica that relays the link has checked the client's cluster.
func (sl *Slot) screen(s *served, w *protocol.Welcome, full error) error {
	_, err := s.authorize(w, full)
	return err
}

// clientNumber implements role. Each table of a slot has numbers of its own, which use up tokens.
func (sl *Slot) clientNumber(g *serverGroup, _ uint64) (request uint64, err error) {
	g.Machine.View(func(state lockfsm.View) { _, request = state.NextClient() })
	return request, nil
}

// describe implements role.
func (sl *Slot) describe(s *served, w *protocol.Welcome) { w.Dormancy = s.hello.Dormancy }

// leaseLimit implements role. No client may use a lock for longer than this replica owns the slot.
func (sl *Slot) leaseLimit() (time.Duration, bool) { return max(sl.cfg.Remaining(), 0), true }

// query implements role.
func (sl *Slot) query(ctx context.Context, s *served, q protocol.Query) (any, error) {
	switch q.Kind {
	case protocol.QuerySlot:
		return sl.info(), nil
	case protocol.QueryService:
		if a, ok := sl.cfg.Forwarded(ctx, q.Service, &s.entries); ok {
			return a, nil
		}
		return nil, errAskNextOwner
	}
	return nil, protocol.ErrMalformed
}

var errAskNextOwner = errors.New("quorumlock: the slot cannot answer")

// info counts the names, holds and waits in the slot.
func (sl *Slot) info() (s locktype.SlotInfo) {
	sl.groups[0].Machine.View(func(state lockfsm.View) {
		s.Names = state.Locks()
		for p := range state.Registry().Processes() {
			for session := range p.Sessions() {
				holds, waits := state.Counts(session.ID)
				s.Holds, s.Waits = s.Holds+holds, s.Waits+waits
			}
		}
	})
	return s
}
