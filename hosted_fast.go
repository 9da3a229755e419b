package quorumlock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A hostedQuestion is what a hosted session wants in a slot of the fast tier. Its replica asks the owner, which has a session of its own
// for it, and keeps nothing of it: the next call may come to another replica.
type hostedQuestion struct {
	Op                        wire.Op // Take, Release or Close
	Session                   string  // by which the owner knows it
	Owner, Guest, Lock, Value string
	Token                     fencing.Token // to be released
	TTL, Wait, Delay          time.Duration
	Mode                      Mode
	Permits, Limit            int
	MaxQueue                  uint32
	Quotas                    []Quota // which the owner counts for each slot by itself
}

type hostedAnswer struct {
	Grant link.Grant
	Why   lockfsm.Cause
	Held  *HeldError  `json:",omitempty"`
	Mode  *ModeError  `json:",omitempty"`
	Quota *QuotaError `json:",omitempty"`
}

// askSlot has the owner of a slot do something for a hosted session.
func (h hosting) askSlot(ctx context.Context, slot int, s hostedSession, secret string, q hostedQuestion) (link.Grant, error) {
	n, told := h.n, (*hostedAnswer)(nil)
	q.Session, q.Owner, q.TTL, q.Guest = fmt.Sprintf("%x", h.key(secret)), s.owner, s.ttl, h.caller.Guest()
	q.Quotas, _ = h.caller.Quotas.([]Quota)
	until := n.trust() + q.Wait
	err := n.fast.ask(ctx, slot, func(c *Node) error {
		return eachAnswer(ctx, c.up, func() *question {
			if told != nil {
				return nil
			}
			q.Wait = max(until-n.trust(), 0)
			return &question{What: askHosted, Hosted: &q}
		}, func(a hostedAnswer) bool {
			told = &a
			return false
		})
	})
	switch {
	case err != nil:
		return link.Grant{}, err
	case told.Held != nil:
		err = told.Held
	case told.Mode != nil:
		err = told.Mode
	case told.Quota != nil:
		err = told.Quota
	case told.Why != 0:
		err = fmt.Errorf("%s %q: %w", q.Op, q.Lock, errorOf(told.Why))
	}
	return told.Grant, err
}

// closeInSlots frees what a hosted session has in the fast tier. What an owner does not hear ends by itself.
func (h hosting) closeInSlots(ctx context.Context, s hostedSession, secret string) {
	ctx, cancel := h.n.clk.WithTimeout(ctx, h.n.opts.ElectionTimeout)
	defer cancel()
	var all sync.WaitGroup
	for slot := range fastSlots {
		if h.n.fast.ownerOf(slot) != 0 {
			all.Go(func() { _, _ = h.askSlot(ctx, slot, s, secret, hostedQuestion{Op: wire.Close}) })
		}
	}
	all.Wait()
}

// answerHosted answers as the owner of the slot.
func (n *Node) answerHosted(ctx context.Context, q question) answer {
	var a hostedAnswer
	var err error
	h := hosting{n, &link.Caller{Host: "hosted, " + q.Hosted.Guest, Quotas: q.Hosted.Quotas, MaxClients: math.MaxInt}}
	a.Grant, err = h.inSlot(ctx, q.Hosted)
	if err != nil && !errors.As(err, &a.Held) && !errors.As(err, &a.Mode) && !errors.As(err, &a.Quota) {
		for a.Why = lockfsm.CauseHeld; !errors.Is(err, errorOf(a.Why)); a.Why++ {
			if a.Why == lockfsm.CauseNoWaiter { // it is not about the lock, and the next owner may know
				return answer{Number: q.Number, Failed: true}
			}
		}
	}
	body, err := json.Marshal(a)
	return answer{Number: q.Number, Failed: err != nil, Body: body}
}

func (h hosting) inSlot(ctx context.Context, q *hostedQuestion) (g link.Grant, err error) {
	_, err = h.find(ctx, q.Session)
	unknown := errors.Is(err, ErrSessionExpired)
	switch {
	case err != nil && !unknown:
	case q.Op == wire.Take:
		if unknown {
			_, err = h.open(ctx, wire.Command{Op: wire.OpenHosted, TTL: milliseconds(q.TTL), Owner: q.Owner, More: &wire.More{Storage: h.key(q.Session)}})
		}
		if err == nil {
			g, err = h.Acquire(ctx, q.Session, q.Lock, q.Wait, []AcquireOption{func(o *acquireOptions) {
				*o = acquireOptions{mode: q.Mode, permits: q.Permits, limit: q.Limit, maxQueue: q.MaxQueue, delay: q.Delay, value: q.Value}
			}})
		}
	case q.Op == wire.Release && unknown:
		err = ErrNotHeld
	case q.Op == wire.Release:
		err = h.Release(ctx, q.Session, q.Lock, q.Token)
	case unknown:
		return g, nil
	default:
		err = h.Close(ctx, q.Session)
	}
	return g, err
}
