package discovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A Retry says when a forwarded call may go to another voter after one may have begun it.
type Retry int

const (
	RetryNever        Retry = iota
	RetryAfterFailure       // once the attempt has ended
	RetryHedged             // also while the attempt is slow
)

// A ServiceForwarder sends calls of the lock service to the voters. It stays with one voter while that answers, since
// each replica counts quotas for itself. Instance.mu guards it.
type ServiceForwarder struct {
	in       *Instance
	order    *linkDialer
	changed  proc.Broadcast
	voters   map[string]*voterState // by address
	current  string
	dialedAt time.Duration // uptime
}

// A voterState has a stream, an error, or neither during the dial.
type voterState struct {
	stream   *serviceStream
	err      error
	failedAt time.Duration // uptime
}

// NewServiceForwarder returns a forwarder, which connects at its first call.
func (in *Instance) NewServiceForwarder() *ServiceForwarder {
	return &ServiceForwarder{in: in, order: newLinkDialer(in), voters: make(map[string]*voterState)}
}

// hedgeDelay is how long a dial or a hedged call has before another begins beside it. It ends neither.
func (f *ServiceForwarder) hedgeDelay() time.Duration { return f.in.unit() / 2 }

// A serviceCall is the state that the attempts of one call share. Instance.mu guards it.
type serviceCall struct {
	startedAt time.Duration // uptime
	tried     []string
}

// A serviceAttempt is the outcome of an attempt. It has no address if it found no voter, or could not encode its request.
type serviceAttempt struct {
	address  string
	response json.RawMessage
	err      error
}

// Forward has a voter's Replica.Call serve a request, and returns the output. It asks each voter at most once, and calls
// request just before. If none answers, the error matches ErrNoQuorum or is that of ctx.
func (f *ServiceForwarder) Forward(ctx context.Context, retry Retry, request func() (json.RawMessage, error)) (json.RawMessage, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	in, call, outcomes := f.in, &serviceCall{startedAt: f.in.Uptime()}, make(chan serviceAttempt)
	var failure error
	for running, exhausted := 0, false; running > 0 || !exhausted; {
		var hedge <-chan struct{}
		if !exhausted {
			running++
			if !in.Go(func() {
				select {
				case outcomes <- f.attempt(ctx, call, request):
				case <-ctx.Done():
				}
			}) {
				return nil, in.Err()
			}
			if retry == RetryHedged && running < plan.MaxReplicas {
				timer, stop := in.Clock.WithTimeout(ctx, f.hedgeDelay())
				defer stop()
				hedge = timer.Done()
			}
		}
		select {
		case <-hedge:
		case <-ctx.Done():
		case a := <-outcomes:
			switch running--; {
			case a.err == nil:
				return a.response, nil
			case a.address == "":
				failure, exhausted = cmp.Or(failure, a.err), true
			default:
				failure = fmt.Errorf("%w: the call was forwarded to %s, and may or may not have taken effect: %v", errs.ErrNoQuorum, f.in.nameOf(a.address), a.err)
				exhausted = exhausted || retry == RetryNever && !errors.Is(a.err, ErrNotServing)
			}
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
	return nil, failure
}

func (f *ServiceForwarder) attempt(ctx context.Context, call *serviceCall, request func() (json.RawMessage, error)) serviceAttempt {
	s, err := f.awaitStream(ctx, call)
	if err != nil {
		return serviceAttempt{err: err}
	}
	body, err := request()
	if limit := report.MaxMessageBytes / 2; len(body) > limit { // the voter would close the stream, which other callers share
		err = fmt.Errorf("%w: the request has %d bytes, and must have at most %d", errs.ErrInvalid, len(body), limit)
	}
	if err != nil {
		return serviceAttempt{err: err}
	}
	response, err := s.call(ctx, body)
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	if err == nil && call.tried[0] == f.current { // the present voter has answered, or this one has done better
		f.current = s.address
	}
	return serviceAttempt{s.address, response, err}
}

// awaitStream returns a stream to a voter that the call has not tried.
func (f *ServiceForwarder) awaitStream(ctx context.Context, call *serviceCall) (*serviceStream, error) {
	for ctx.Err() == nil {
		changed := f.changed.Wait()
		f.in.mu.Lock()
		s, err := f.chooseLocked(call)
		f.in.mu.Unlock()
		if s != nil || err != nil {
			return s, err
		}
		if !f.in.Sleep(f.hedgeDelay(), ctx.Done(), changed) {
			return nil, f.in.Err()
		}
	}
	return nil, ctx.Err()
}

// chooseLocked is one step of awaitStream. It returns neither a stream nor an error while a dial is in progress.
func (f *ServiceForwarder) chooseLocked(call *serviceCall) (*serviceStream, error) {
	in := f.in
	if !in.following.ran {
		return nil, fmt.Errorf("%w: %s", errs.ErrNoQuorum, in.waitReasonLocked())
	}
	voters := slices.Sorted(maps.Values(in.following.cluster.Voters()))
	maps.DeleteFunc(f.voters, func(address string, v *voterState) bool { return v.err != nil && !slices.Contains(voters, address) })
	var chosen *serviceStream
	var undialed []string
	isDialing, cause := false, "it knows no other"
	for _, address := range voters {
		switch v := f.voters[address]; {
		case address == in.address && in.hosted == nil, slices.Contains(call.tried, address):
		case v == nil || v.err != nil && v.failedAt < call.startedAt-f.hedgeDelay():
			undialed = append(undialed, address)
		case v.err != nil:
			cause = peer.Printable(fmt.Sprintf("%s: %v", in.nameOf(address), v.err))
		case v.stream == nil:
			isDialing = true
		case chosen == nil || address == f.current:
			chosen = v.stream
		}
	}
	switch {
	case chosen != nil:
		if call.tried = append(call.tried, chosen.address); len(call.tried) == 1 {
			f.current = chosen.address
		}
	case len(undialed) > 0 && (!isDialing || in.Uptime()-f.dialedAt >= f.hedgeDelay()):
		f.dialLocked(f.order.nextLocked(undialed))
	case !isDialing:
		return nil, fmt.Errorf("%w: this instance hosts no replica at present, and can forward the call to no voter: %s", errs.ErrNoQuorum, cause)
	}
	if chosen == nil && in.Uptime()-in.following.quorumAt >= in.silenceLimit() { // leaves the caller time to try another instance
		return nil, fmt.Errorf("%w: %s", errs.ErrNoQuorum, in.waitReasonLocked())
	}
	return chosen, nil
}

// dialLocked opens a stream in the background. It outlives the call that needs it, so that short deadlines on a slow
// network still lead to a connection, and ends when the instance gives its cluster up.
func (f *ServiceForwarder) dialLocked(address string) {
	in, v := f.in, new(voterState)
	ctx, clusterID := in.following.ctx, in.following.cluster.ID
	f.voters[address], f.dialedAt = v, in.Uptime()
	f.order.refreshLocked()
	set := func(state voterState) {
		in.mu.Lock()
		defer in.mu.Unlock()
		*v = state
		f.changed.Notify()
	}
	in.Go(func() {
		s, err := in.openServiceStream(ctx, address, clusterID)
		if err == nil {
			set(voterState{stream: s})
			err = s.readResponses(ctx)
		}
		set(voterState{err: err, failedAt: in.Uptime()})
	})
}
