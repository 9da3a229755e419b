package forward

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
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
// each replica counts quotas for itself.
type ServiceForwarder struct {
	endpoint *Endpoint
	changed  proc.Broadcast

	mu        sync.Mutex             // guards the fields below; acquired before the mutexes of the Router and Env.Mu
	clusterID string                 // to which the streams in voters lead
	voters    map[string]*voterState // by address
	current   string
	dialedAt  time.Duration // uptime
}

// A voterState has a stream, an error, or neither during the dial.
type voterState struct {
	stream   *serviceStream
	err      error
	failedAt time.Duration // uptime
}

// NewServiceForwarder returns a forwarder, which connects at its first call.
func (e *Endpoint) NewServiceForwarder() *ServiceForwarder {
	return &ServiceForwarder{endpoint: e, voters: make(map[string]*voterState)}
}

// hedgeDelay is how long a dial or a hedged call has before another begins beside it. It ends neither. New calls also
// skip a voter for this long after its dial has failed.
func (f *ServiceForwarder) hedgeDelay() time.Duration { return f.endpoint.Times.Response }

// A serviceCall is the state that the attempts of one call share. ServiceForwarder.mu guards it.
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

// Forward sends a request to a voter, whose HostedReplica.Call serves it, and returns the voter's response. It tries each
// voter at most once, and calls request to build the message just before each attempt. If no voter responds, the error
// matches ErrNoQuorum or ctx.Err().
func (f *ServiceForwarder) Forward(ctx context.Context, retry Retry, request func() (json.RawMessage, error)) (json.RawMessage, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	env := f.endpoint.Env
	call := &serviceCall{startedAt: env.Uptime()}
	outcomes := make(chan serviceAttempt)
	var failure error
	running := 0
	exhausted := false // no further attempt may begin
	for running > 0 || !exhausted {
		var hedge <-chan struct{}
		if !exhausted {
			running++
			started := env.Go(func() {
				select {
				case outcomes <- f.attempt(ctx, call, request):
				case <-ctx.Done():
				}
			})
			if !started {
				return nil, env.Err()
			}
			if retry == RetryHedged && running < limits.MaxVoters {
				timer, stop := env.Clock.WithTimeout(ctx, f.hedgeDelay())
				defer stop()
				hedge = timer.Done()
			}
		}
		select {
		case <-hedge:
		case <-ctx.Done():
		case a := <-outcomes:
			running--
			switch {
			case a.err == nil:
				return a.response, nil
			case a.address == "":
				failure = cmp.Or(failure, a.err)
				exhausted = true
			default:
				failure = fmt.Errorf("%w: the call was forwarded to %s, and may or may not have taken effect: %v",
					errs.ErrNoQuorum, f.endpoint.Router.NameOf(a.address), a.err)
				mayHaveBegun := !errors.Is(a.err, ErrNotServing)
				if mayHaveBegun && retry == RetryNever {
					exhausted = true
				}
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
	if limit := exchange.MaxMessageBytes / 2; len(body) > limit { // the voter would close the stream, which other callers share
		err = fmt.Errorf("%w: the request has %d bytes, and must have at most %d", errs.ErrInvalid, len(body), limit)
	}
	if err != nil {
		return serviceAttempt{err: err}
	}
	response, err := s.call(ctx, body)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil && call.tried[0] == f.current { // the present voter has answered, or this one has done better
		f.current = s.address
	}
	return serviceAttempt{s.address, response, err}
}

// awaitStream returns a stream to a voter that the call has not tried.
func (f *ServiceForwarder) awaitStream(ctx context.Context, call *serviceCall) (*serviceStream, error) {
	for ctx.Err() == nil {
		changed := f.changed.Wait()
		f.mu.Lock()
		s, err := f.chooseLocked(call)
		f.mu.Unlock()
		if s != nil || err != nil {
			return s, err
		}
		if !f.endpoint.Env.Sleep(f.hedgeDelay(), ctx.Done(), changed) {
			return nil, f.endpoint.Env.Err()
		}
	}
	return nil, ctx.Err()
}

// chooseLocked is one step of awaitStream. It returns neither a stream nor an error while a dial is in progress.
func (f *ServiceForwarder) chooseLocked(call *serviceCall) (*serviceStream, error) {
	env := f.endpoint.Env
	voters := f.endpoint.Router.Voters()
	if !voters.HasRun {
		return nil, fmt.Errorf("%w: %s", errs.ErrNoQuorum, voters.WaitReason)
	}
	if voters.ClusterID != f.clusterID { // the streams to the former cluster are closing, but may still be open
		clear(f.voters)
		f.clusterID = voters.ClusterID
	}
	maps.DeleteFunc(f.voters, func(address string, v *voterState) bool {
		return v.err != nil && !slices.Contains(voters.Addresses, address)
	})
	var chosen *serviceStream
	var undialed []string
	isDialing := false
	cause := "it knows no other"
	for _, address := range voters.Addresses {
		v := f.voters[address]
		isFailureOld := v != nil && v.err != nil && v.failedAt < call.startedAt-f.hedgeDelay()
		switch {
		case slices.Contains(call.tried, address):
		case v == nil || isFailureOld:
			undialed = append(undialed, address)
		case v.err != nil:
			cause = printable.Escape(fmt.Sprintf("%s: %v", f.endpoint.Router.NameOf(address), v.err))
		case v.stream == nil:
			isDialing = true
		case chosen == nil || address == f.current:
			chosen = v.stream
		}
	}
	mayDial := !isDialing || env.Uptime()-f.dialedAt >= f.hedgeDelay()
	switch {
	case chosen != nil:
		call.tried = append(call.tried, chosen.address)
		if len(call.tried) == 1 {
			f.current = chosen.address
		}
	case len(undialed) > 0 && mayDial:
		f.dialLocked(f.endpoint.Router.NextToDial(undialed), voters)
	case !isDialing:
		return nil, fmt.Errorf("%w: this instance hosts no replica at present, and can forward the call to no voter: %s", errs.ErrNoQuorum, cause)
	}
	if chosen == nil && voters.IsSilent { // leaves the caller time to try another instance
		return nil, fmt.Errorf("%w: %s", errs.ErrNoQuorum, voters.WaitReason)
	}
	return chosen, nil
}

// dialLocked opens a stream in the background. It outlives the call that needs it, so that short deadlines on a slow
// network still lead to a connection, and ends when the instance gives its cluster up.
func (f *ServiceForwarder) dialLocked(address string, voters Voters) {
	env := f.endpoint.Env
	v := new(voterState)
	f.voters[address] = v
	f.dialedAt = env.Uptime()
	set := func(state voterState) {
		f.mu.Lock()
		defer f.mu.Unlock()
		*v = state
		f.changed.Notify()
	}
	env.Go(func() {
		s, err := f.endpoint.openServiceStream(voters.Lifetime, address, voters.ClusterID)
		if err == nil {
			set(voterState{stream: s})
			err = s.readResponses(voters.Lifetime)
		}
		set(voterState{err: err, failedAt: env.Uptime()})
	})
}
