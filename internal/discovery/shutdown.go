package discovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Shutdown has the leader remove this instance's replica, after finding a substitute if there is one, and then closes the
// instance.
func (in *Instance) Shutdown(ctx context.Context) error {
	err := in.handOverVote(ctx)
	in.sayGoodbye(ctx)
	recorded := make(chan struct{})
	in.Go(func() { // recordLoop may not have seen that the instance leaves
		defer close(recorded)
		_ = in.writeRecord()
	})
	in.Sleep(timing.RecordInterval, recorded, ctx.Done())
	closed := make(chan error, 1)
	go func() { closed <- in.Close() }()
	select {
	case closeErr := <-closed:
		return errors.Join(err, closeErr)
	case <-ctx.Done():
	}
	grace := in.Clock.Timer(timing.CloseGrace)
	defer grace.Stop()
	select {
	case closeErr := <-closed:
		return errors.Join(err, closeErr)
	case <-grace.C:
		return errs.WithContext(errors.New("quorumlock: the hosted replica is still stopping: its disk may be stalled"), ctx.Err())
	}
}

// sayGoodbye stops serving, and sends a last report to the other instances. Their next founding then need not wait for this
// instance, and replicas without a name server do not take it for cut off.
func (in *Instance) sayGoodbye(ctx context.Context) {
	in.mu.Lock()
	if in.hosted != nil {
		in.hosted.stopLinks()
	}
	var addresses []string
	if in.state.Address() != "" {
		addresses = slices.DeleteFunc(rules.ListedAndMembers(in.state), func(address string) bool {
			return in.state.PeerOrZero(address).Err != nil
		})
	}
	in.mu.Unlock()

	ctx, cancel := in.Clock.WithTimeout(ctx, in.times.Response)
	defer cancel()
	var calls sync.WaitGroup
	for _, address := range addresses {
		calls.Go(func() { _, _ = in.contacts.call(ctx, address, exchange.Message{}) }) // without it, that instance only waits longer
	}
	calls.Wait()
}

// Hurry is called when Shutdown has less than a second left. After timing.HurryDelay, it tells the leader to stop
// waiting for a better substitute. It tells the other voters too, since one of them may be retiring slowly.
func (in *Instance) Hurry() {
	in.Go(func() {
		if !in.Sleep(timing.HurryDelay) {
			return
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		in.hurried = true
		in.signalLocked()
		if in.hosted != nil {
			for _, address := range in.hosted.State.Voters {
				in.contacts.startExchangeLocked(address)
			}
		}
	})
}

// hurryForLocked speeds up the hosted replica's retirement if the sender of r has no time left. Voters retire one at a time, so
// that instance would otherwise stop with its vote, and with the slots that it has just been handed.
func (in *Instance) hurryForLocked(r *report.Report) {
	if h := in.hosted; r.Hurried && r.Replica != nil && h != nil && h.node != nil && h.State.Retiring {
		h.node.Hurry()
	}
}

// handOverVote waits until the hosted replica, if any, is removed or cannot be. A replica that does not vote yet waits
// too, since its promotion may be in progress.
func (in *Instance) handOverVote(ctx context.Context) error {
	in.mu.Lock()
	h := in.hosted
	in.state.Leaving = true
	in.signalLocked()
	in.mu.Unlock()
	for start := in.Uptime(); h != nil; {
		in.mu.Lock()
		if in.hosted != nil && in.hosted.ID == h.ID { // a replica that waits for space is opened anew at each attempt
			h = in.hosted
		}
		hasStopped := proc.IsClosed(h.done) || h.ctx.Err() != nil
		drainErr := h.drainErr
		isPointless := h.isLast || !in.state.IsEstablished() || in.Uptime()-in.state.QuorumAt() > in.silenceLimit()
		in.mu.Unlock()
		switch {
		case hasStopped:
			return drainErr
		case isPointless:
			return nil
		case ctx.Err() != nil:
			return errs.WithContext(errVoteKept, ctx.Err())
		case in.Uptime()-start > in.times.Stuck:
			return errVoteKept
		}
		in.Sleep(in.times.HandoverPoll, h.done, ctx.Done())
	}
	return nil
}

var errVoteKept = fmt.Errorf("%w: this instance stops before its vote is handed over", errs.ErrUnfinished)
