package server

import (
	"context"
	"strings"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// may asks the application whether the client may do something, and waits for its answer.
func (s *served) may(ctx context.Context, verb, name string) error {
	if s.gate == nil {
		return nil
	}
	return link.Wait(ctx, []*link.Decision{s.gate.Ask(verb, name)})
}

// admit takes out of a batch what the client may not do, and what is not decided yet, and tells the client. See
// docs/design/clients.md for why a batch may go on without a part of it.
func (s *served) admit(g *serverGroup, entry []byte, e *wire.Entry) []byte {
	asked, all := make([][]*link.Decision, len(e.Commands)), []*link.Decision(nil)
	for i := range e.Commands {
		if verb, names := Accesses(&e.Commands[i]); s.gate != nil {
			for _, name := range names {
				asked[i] = append(asked[i], s.gate.Ask(verb, name))
			}
			all = append(all, asked[i]...)
		}
	}
	link.Pause(s.ctx, all)
	kept := make([]wire.Command, 0, len(e.Commands))
	counted := make(map[protocol.RequestID]bool)
	for i, c := range e.Commands {
		decided, err := link.Now(asked[i])
		if decided && err == nil {
			err = s.count(g, e.Batch, &c, counted)
		}
		if decided && err == nil {
			kept = append(kept, c)
			continue
		}
		v := protocol.RequestRejection{RequestID: protocol.RequestID{Group: g.Index, Session: c.Session, Hold: c.Hold}, Rejection: protocol.RejectionFor(err)}
		if c.Extras != nil && c.Extras.Call != 0 {
			v.RequestID = protocol.RequestID{Group: g.Index, Call: c.Extras.Call}
		}
		if !decided {
			s.await(v, asked[i])
			continue
		}
		s.put(protocol.JSONFrame(protocol.FrameRejection, v))
	}
	if len(kept) == len(e.Commands) {
		return entry
	}
	e.Commands = kept
	return wire.AppendEntryVersion(wire.VersionOf(entry), nil, e)
}

// Accesses returns for what the client needs permission.
func Accesses(c *wire.Command) (verb string, names []string) {
	switch c.Op {
	case wire.Acquire:
		return link.VerbAcquire, []string{c.Name}
	case wire.Take, wire.Linger:
		return link.VerbAcquire, c.Extras.Names
	case wire.ClaimTick:
		return link.VerbClaim, []string{c.Name}
	case wire.RequestYield, wire.Resize, wire.ForgetJob:
		return link.VerbManage, []string{c.Name}
	}
	return "", nil
}

// await tells the client that something is not decided yet, and later what was decided.
func (s *served) await(v protocol.RequestRejection, asked []*link.Decision) {
	select {
	case s.late <- struct{}{}:
	default: // too much waits already
		v.Rejection = protocol.RejectionFor(link.ErrCrowded)
		s.put(protocol.JSONFrame(protocol.FrameRejection, v))
		return
	}
	v.Pending = true
	s.put(protocol.JSONFrame(protocol.FrameRejection, v))
	s.work.Go(func() {
		defer func() { <-s.late }()
		v.Pending, v.Rejection = false, protocol.RejectionFor(link.Wait(s.ctx, asked))
		s.put(protocol.JSONFrame(protocol.FrameRejection, v))
	})
}

// count admits an acquire of the client to the quotas. counted has the acquires before it in its entry.
func (s *served) count(g *serverGroup, batch uint64, x *wire.Command, counted map[protocol.RequestID]bool) error {
	verb, names := Accesses(x)
	switch {
	case verb != link.VerbAcquire:
		return nil
	case s.full != nil || !s.usage.HasQuotas():
		return s.full
	}
	id := protocol.RequestID{Group: g.Index, Session: x.Session, Hold: x.Hold}
	if counted[id] {
		return tenant.ErrNumberReused
	}
	counted[id] = true
	kept := make([]string, len(names))
	for i, name := range names {
		kept[i] = strings.Clone(name) // they may be part of a long frame
	}
	s.srv.Mu.Lock()
	defer s.srv.Mu.Unlock()
	return s.usage.Admit(id, batch, kept, x.Wait)
}
