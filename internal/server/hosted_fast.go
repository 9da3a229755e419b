package server

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A slotCall is a request of a hosted session on its way to the owner of a slot.
type slotCall struct {
	srv      *Server
	session  hostedSession
	question protocol.HostedQuestion
	arrived  time.Duration // by the trust clock
	wait     time.Duration // for how long from then on it may wait

	asked  bool                   // it was sent over some link
	closed bool                   // its session has ended
	told   *protocol.HostedAnswer // nil until the owner has answered
}

// Next implements SlotCall.
func (c *slotCall) Next(linked bool) *protocol.Question {
	if c.told != nil {
		return nil
	}
	srv, s, q := c.srv, c.session, &c.question
	// The session may have ended while the slot had no owner. One without numbers need not be renewed beside its wait.
	if c.closed = q.Op == wire.Take && s.numbered && !srv.groups[0].HasSessions(s.id.Replica, s.id.Epoch); c.closed {
		return nil
	}
	q.Age = srv.Trust() - c.arrived
	q.Wait = max(c.wait-q.Age, 0)
	// A call that only meets a slot on the move goes on: its caller has had no time to repeat it.
	q.Rejoin = c.asked && q.Number == 0 && q.Age > srv.ElectionTimeout/2
	c.asked = c.asked || linked
	return &protocol.Question{What: protocol.AskHosted, Hosted: q}
}

// Answer implements SlotCall.
func (c *slotCall) Answer(a protocol.HostedAnswer) bool {
	c.told = &a
	return false
}

// AskDirectly implements SlotCall.
func (c *slotCall) AskDirectly(ctx context.Context, owner *Server) bool {
	if !owner.Enter() {
		return false
	}
	defer owner.Goroutines.Done()
	q := c.Next(true)
	if q == nil {
		return true
	}
	a, ok := owner.answerHosted(ctx, q.Hosted, nil)
	if ok {
		c.told = &a
	}
	return ok
}

// askSlot has the owner of a slot do something for a hosted session, whose request arrived at a moment of the trust clock.
func (h hosting) askSlot(
	ctx context.Context, slot int, s hostedSession, secret string, arrived time.Duration, q protocol.HostedQuestion,
) (link.Grant, error) {
	key := h.key(secret)
	q.Session, q.Owner, q.TTL, q.Guest = hex.EncodeToString(key[:]), s.owner, s.ttl, h.caller.Guest()
	q.Quotas, _ = h.caller.Quotas.([]locktype.Quota)
	c := &slotCall{srv: h.srv, session: s, question: q, arrived: arrived, wait: q.Wait}
	err := h.srv.cfg.Slots.Forward(ctx, slot, c)
	told := c.told
	switch {
	case err != nil:
		return link.Grant{}, err
	case c.closed:
		return link.Grant{}, errNotHosted
	case told.Held != nil:
		err = told.Held
	case told.Mode != nil:
		err = told.Mode
	case told.Quota != nil:
		err = told.Quota
	case told.Late:
		err = ErrDelayed
	case told.Why == lockfsm.CauseEnded:
		err = errClaimEnded(q.Lock, q.Number)
	case told.Why != 0:
		err = fmt.Errorf("%s %q: %w", q.Op, q.Lock, machine.ErrorOf(told.Why))
	case q.Op == wire.Take: // the owner counts from when it was asked, and the caller from before the request arrived here
		told.Grant.Lease += session.Trusted(c.question.Age)
	}
	return told.Grant, err
}

// closeInSlots frees what a hosted session has in the fast tier. It waits for each owner until that has answered, or has
// lost the slot and so its table.
func (h hosting) closeInSlots(ctx context.Context, secret string) error {
	srv := h.srv
	var all errgroup.Group
	for slot := range shard.Slots {
		all.Go(func() error {
			for srv.cfg.Slots.OwnerOf(slot) != 0 {
				try, cancel := srv.Clock.WithTimeout(ctx, srv.ElectionTimeout/2)
				_, err := h.askSlot(try, slot, hostedSession{}, secret, srv.Trust(), protocol.HostedQuestion{Op: wire.Close})
				again := try.Err() != nil && ctx.Err() == nil
				cancel()
				switch {
				case err == nil, errors.Is(err, errs.ErrSessionExpired):
					return nil
				case !again:
					return fmt.Errorf("the session is closed, but slot %d of the fast tier may still have locks of it: repeat the call: %w", slot, err)
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// answerHosted answers a question of the replica at the other end of the link.
func (s *served) answerHosted(ctx context.Context, q protocol.Question) protocol.Answer {
	a, ok := s.srv.answerHosted(ctx, q.Hosted, &s.entries)
	if !ok {
		return protocol.Answer{Number: q.Number, Failed: true}
	}
	body, err := json.Marshal(a)
	return protocol.Answer{Number: q.Number, Failed: err != nil, Body: body}
}

// answerHosted answers as the owner of the slot. It reports false for a failure that is not about the lock, after which the next
// owner is to be asked. relay is as in hosting.
func (srv *Server) answerHosted(ctx context.Context, q *protocol.HostedQuestion, relay *proc.Broadcast) (a protocol.HostedAnswer, ok bool) {
	var err error
	h := hosting{srv, &link.Caller{Host: "hosted, " + q.Guest, Quotas: q.Quotas, MaxClients: math.MaxInt}, relay}
	a.Grant, err = h.inSlot(ctx, q)
	switch {
	case err == nil, errors.As(err, &a.Held), errors.As(err, &a.Mode), errors.As(err, &a.Quota):
	case err == ErrDelayed:
		a.Late, a.Why = true, lockfsm.CauseGone // which is what a replica of an older version reads
	case errors.Is(err, link.ErrClaimEnded):
		a.Why = lockfsm.CauseEnded
	default:
		for a.Why = lockfsm.CauseHeld; !errors.Is(err, machine.ErrorOf(a.Why)); a.Why++ {
			if a.Why == lockfsm.CauseNoWaiter {
				return a, false
			}
		}
	}
	return a, true
}

// inSlot serves a question with the code for strict names.
func (h hosting) inSlot(ctx context.Context, q *protocol.HostedQuestion) (g link.Grant, err error) {
	arrived, c := h.srv.Trust()-q.Age, link.Claim{Name: q.Lock, Number: q.Number}
	serve := func() {
		switch q.Op {
		case wire.Take:
			op := wire.Take
			if q.Rejoin && h.srv.groups[0].Level() >= lockfsm.NumberedLevel {
				op = wire.Rejoin
			}
			g, err = h.acquire(ctx, op, q.Session, c, q.Wait, []session.AcquireOption{func(o *session.AcquireOptions) {
				*o = session.AcquireOptions{Mode: q.Mode, Permits: q.Permits, Limit: q.Limit, MaxQueue: q.MaxQueue, Delay: q.Delay, Value: q.Value}
			}})
		case wire.Release:
			err = h.release(ctx, q.Session, c, q.Token, arrived)
		default:
			err = h.Close(ctx, q.Session)
		}
	}
	// A numbered release opens the session too, so that its Acquire has no effect if it is still on its way.
	if serve(); err == errNotHosted && (q.Op == wire.Take || q.Number != 0) {
		if err = h.openInSlot(ctx, q); err == nil {
			serve()
		}
	}
	switch {
	case !errors.Is(err, errs.ErrSessionExpired), q.Op == wire.Take:
		return g, err
	case q.Op == wire.Release:
		return g, errs.ErrNotHeld
	}
	return g, nil
}

// openInSlot opens the session that stands for a hosted one in the slot. Its TTL bounds the lease of each lock, and no
// owner can promise more than that of its own session.
func (h hosting) openInSlot(ctx context.Context, q *protocol.HostedQuestion) error {
	c := wire.Command{Op: wire.OpenHosted, TTL: session.Milliseconds(min(q.TTL, limits.TTLElections*h.srv.ElectionTimeout)), Owner: q.Owner,
		More: &wire.More{Storage: h.key(q.Session)}}
	if q.Number != 0 {
		c.Op = wire.OpenNumbered
	}
	_, err := h.open(ctx, c)
	return err
}
