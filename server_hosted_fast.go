package quorumlock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// askSlot has the owner of a slot do something for a hosted session, whose request arrived at a moment of the trust clock.
func (h hosting) askSlot(ctx context.Context, slot int, s hostedSession, secret string, arrived time.Duration, q hostedQuestion) (link.Grant, error) {
	n, told := h.n, (*hostedAnswer)(nil)
	q.Session, q.Owner, q.TTL, q.Guest = fmt.Sprintf("%x", h.key(secret)), s.owner, s.ttl, h.caller.Guest()
	q.Quotas, _ = h.caller.Quotas.([]Quota)
	wait, asked, closed := q.Wait, false, false
	err := n.cfg.slots.forward(ctx, slot, func(linked bool) *question {
		if told != nil {
			return nil
		}
		// The session may have ended while the slot had no owner. One without numbers need not be renewed beside its wait.
		if closed = q.Op == wire.Take && s.numbered && !n.groups[0].hasSessions(s.id.Replica, s.id.Epoch); closed {
			return nil
		}
		q.Age = n.trust() - arrived
		q.Wait = max(wait-q.Age, 0)
		// A call that only meets a slot on the move goes on: its caller has had no time to repeat it.
		q.Rejoin = asked && q.Number == 0 && q.Age > n.ElectionTimeout/2
		asked = asked || linked
		return &question{What: askHosted, Hosted: &q}
	}, func(a hostedAnswer) bool {
		told = &a
		return false
	})
	switch {
	case err != nil:
		return link.Grant{}, err
	case closed:
		return link.Grant{}, errNotHosted
	case told.Held != nil:
		err = told.Held
	case told.Mode != nil:
		err = told.Mode
	case told.Quota != nil:
		err = told.Quota
	case told.Late:
		err = errDelayed
	case told.Why == lockfsm.CauseEnded:
		err = errClaimEnded(q.Lock, q.Number)
	case told.Why != 0:
		err = fmt.Errorf("%s %q: %w", q.Op, q.Lock, errorOf(told.Why))
	case q.Op == wire.Take: // the owner counts from when it was asked, and the caller from before the request arrived here
		told.Grant.Lease += trusted(q.Age)
	}
	return told.Grant, err
}

// closeInSlots frees what a hosted session has in the fast tier. It waits for each owner until that has answered, or has
// lost the slot and so its table.
func (h hosting) closeInSlots(ctx context.Context, secret string) error {
	n := h.n
	var all errgroup.Group
	for slot := range fastSlots {
		all.Go(func() error {
			for n.cfg.slots.ownerOf(slot) != 0 {
				try, cancel := n.clk.WithTimeout(ctx, n.ElectionTimeout/2)
				_, err := h.askSlot(try, slot, hostedSession{}, secret, n.trust(), hostedQuestion{Op: wire.Close})
				again := try.Err() != nil && ctx.Err() == nil
				cancel()
				switch {
				case err == nil, errors.Is(err, ErrSessionExpired):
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

// answerHosted answers as the owner of the slot.
func (n *server) answerHosted(ctx context.Context, q question) answer {
	var a hostedAnswer
	var err error
	h := hosting{n, &link.Caller{Host: "hosted, " + q.Hosted.Guest, Quotas: q.Hosted.Quotas, MaxClients: math.MaxInt}}
	a.Grant, err = h.inSlot(ctx, q.Hosted)
	switch {
	case err == nil, errors.As(err, &a.Held), errors.As(err, &a.Mode), errors.As(err, &a.Quota):
	case err == errDelayed:
		a.Late, a.Why = true, lockfsm.CauseGone // which is what a replica of an older version reads
	case errors.Is(err, link.ErrClaimEnded):
		a.Why = lockfsm.CauseEnded
	default:
		for a.Why = lockfsm.CauseHeld; !errors.Is(err, errorOf(a.Why)); a.Why++ {
			if a.Why == lockfsm.CauseNoWaiter { // it is not about the lock, and the next owner may know
				return answer{Number: q.Number, Failed: true}
			}
		}
	}
	body, err := json.Marshal(a)
	return answer{Number: q.Number, Failed: err != nil, Body: body}
}

// inSlot serves a question with the code for strict names.
func (h hosting) inSlot(ctx context.Context, q *hostedQuestion) (g link.Grant, err error) {
	arrived, c := h.n.trust()-q.Age, link.Claim{Name: q.Lock, Number: q.Number}
	serve := func() {
		switch q.Op {
		case wire.Take:
			op := wire.Take
			if q.Rejoin && h.n.groups[0].level() >= lockfsm.NumberedLevel {
				op = wire.Rejoin
			}
			g, err = h.acquire(ctx, op, q.Session, c, q.Wait, []AcquireOption{func(o *acquireOptions) {
				*o = acquireOptions{mode: q.Mode, permits: q.Permits, limit: q.Limit, maxQueue: q.MaxQueue, delay: q.Delay, value: q.Value}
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
	case !errors.Is(err, ErrSessionExpired), q.Op == wire.Take:
		return g, err
	case q.Op == wire.Release:
		return g, ErrNotHeld
	}
	return g, nil
}

// openInSlot opens the session that stands for a hosted one in the slot. Its TTL bounds the lease of each lock, and no
// owner can promise more than that of its own session.
func (h hosting) openInSlot(ctx context.Context, q *hostedQuestion) error {
	c := wire.Command{Op: wire.OpenHosted, TTL: milliseconds(min(q.TTL, ttlElections*h.n.ElectionTimeout)), Owner: q.Owner,
		More: &wire.More{Storage: h.key(q.Session)}}
	if q.Number != 0 {
		c.Op = wire.OpenNumbered
	}
	_, err := h.open(ctx, c)
	return err
}
