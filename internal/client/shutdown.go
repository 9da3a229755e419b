package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// Shutdown closes the sessions, and then the node. A client knows no voters, so it waits until its sessions have expired at most.
// leaveTier is as in session.Holder.CloseSessions.
func (u *Uplink) Shutdown(ctx context.Context, leaveTier func(context.Context) error) error {
	_, err := u.Holder.CloseSessions(ctx, func(ctx context.Context, lapsed func() bool) bool {
		for ctx.Err() == nil {
			if lapsed() {
				return true
			}
			if !u.Holder.Sleep(u.Holder.ElectionTimeout/4, ctx.Done()) {
				break
			}
		}
		return false
	}, leaveTier)
	return errors.Join(err, u.Holder.Close())
}

// errDetached ends a client that is refused as taken over after it has asked to detach. Detaching begins an empty incarnation, so a
// replica cannot tell that from a takeover.
var errDetached = fmt.Errorf("%w", errs.ErrClosed)

// Detach closes a resumable client, and leaves its sessions in the cluster for the next incarnation.
func (u *Uplink) Detach(ctx context.Context) error {
	err := u.Holder.Detach(ctx)
	if err == nil {
		u.detaching.Store(true)
		err = u.ask(ctx, protocol.Question{What: protocol.AskDetach}, new(any))
	}
	if errors.Is(err, errDetached) || errors.Is(err, errs.ErrTakenOver) { // the answer got lost, or the next incarnation has begun
		err = nil
	}
	return errors.Join(err, u.Holder.Close())
}

// LastAsked is the number of the last request or question.
func (u *Uplink) LastAsked() uint64 {
	claims := u.Holder.LastClaim()
	u.mu.Lock()
	defer u.mu.Unlock()
	return claims + u.asked
}

// Retire lets nobody use the client any more, unless it has something under way.
func (u *Uplink) Retire() bool {
	return u.Holder.Retire(func() bool {
		u.mu.Lock()
		defer u.mu.Unlock()
		return len(u.questions) > 0
	})
}
