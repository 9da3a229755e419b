package discovery

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// listLoop calls Discover until the instance stops: every two seconds or, while instances wait for it, twice a second.
func (in *Instance) listLoop() {
	var timeout raft.Timeout
	var hasAnswered, isSteady bool
	for {
		askedAt := in.Uptime()
		addresses, err := in.discover(&timeout)
		if err == nil {
			// This comes before any use of the answer, so that the other instances never hear from this one.
			if err := in.checkCredentialsFor(addresses); err != nil {
				in.failList(err)
				return
			}
			hasAnswered = true
			addresses = in.latestAnswer(addresses, askedAt)
			in.changeAddress(in.address.find(addresses))
		}
		in.recordAnswer(addresses, err, askedAt)
		in.askForLaterAnswer()
		if !hasAnswered && errors.Is(err, errs.ErrOptions) {
			in.failList(err)
			return
		}

		for range timing.SteadyListPolls {
			wait := in.times.ListPoll
			if isSteady { // otherwise the list might need another answer to settle
				wait = in.schedule.Until(in.times.SteadyPoll)
			}
			if !in.Sleep(wait) {
				return
			}
			in.mu.Lock()
			isSteady = in.isSteadyLocked()
			isDue := !isSteady || in.state.List.MayBeBehind
			in.mu.Unlock()
			if isDue {
				break
			}
		}
	}
}

// checkCredentialsFor returns an error if the list names other machines, and the options do not allow that.
func (in *Instance) checkCredentialsFor(addresses []string) error {
	for _, address := range addresses {
		if err := in.cfg.Engine.Auth.CheckAddress(address); err != nil {
			return fmt.Errorf("%w: in the discovery list, %w", errs.ErrOptions, err)
		}
	}
	return nil
}

// failList stops the node, because its options and its list cannot work together.
func (in *Instance) failList(err error) {
	in.Log.Error("this instance has failed", "err", err)
	in.cfg.OnFailure(err)
}

func (in *Instance) recordAnswer(addresses []string, err error, askedAt time.Duration) {
	in.mu.Lock()
	defer in.mu.Unlock()
	now := in.now()
	hasChanged := in.state.RecordAnswer(now, addresses, err, askedAt)
	if hasChanged {
		in.signalLocked()
	}
	if rules.IsFounderUnlisted(in.state) {
		in.Log.Warn("the list no longer names this instance: giving up the new cluster", "address", in.state.Address())
		in.state.GiveUpFounding()
		in.applyStateLocked()
	}
	for _, address := range rules.ForgettableAddresses(in.state, now) {
		in.state.List.Forget(address)
		in.address.rooted.forget(address)
	}
}

// discover calls Discover once. The call runs in a goroutine that Close does not wait for, since it is the program's
// code. If it outlasts its context, the list counts as failing until it returns.
func (in *Instance) discover(timeout *raft.Timeout) ([]string, error) {
	attempt := timeout.Begin(in.times.FirstLookup)
	start := in.Uptime()
	ctx, cancel := in.Clock.WithTimeout(in.Ctx, attempt.TimeLimit)
	defer cancel()
	var answer []string
	returned := make(chan error, 1)
	go func() {
		var err error
		answer, err = in.cfg.Discover(ctx)
		returned <- err
	}()
	var err error
	select {
	case err = <-returned:
	case <-ctx.Done():
		in.recordAnswer(nil, fmt.Errorf("the call of Discover has not returned for %v", attempt.TimeLimit), start)
		select {
		case err = <-returned:
		case <-in.Ctx.Done():
			return nil, in.Err()
		}
	}
	attempt.End(in.Uptime()-start, err == nil)
	if err != nil {
		return nil, fmt.Errorf("discovery has failed: %w", err)
	}
	in.address.rooted.record(answer)
	return normalize(answer)
}

// latestAnswer returns the answer that was requested at askedAt or, during a long outage, a later one in its place.
func (in *Instance) latestAnswer(answer []string, askedAt time.Duration) []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.state.List.NoteOwn(answer, askedAt, in.times.Notice)
	if in.hasLeaderLocked() {
		return answer
	}
	direct, relayed := in.sharedAnswersLocked()
	return in.state.List.ChooseLatest(answer, direct, relayed, in.state.Sightings.Addresses())
}

// sharedAnswersLocked returns the answers that this instance and those in contact with it share, and those that they relay.
func (in *Instance) sharedAnswersLocked() (direct, relayed []*report.SharedAnswer) {
	// Whoever shares an answer may have to found by it. With Join, its list need not even be right.
	canFound := !in.cfg.Engine.Join && in.Uptime() >= in.state.HostAfter
	isLongOutage := in.Uptime()-in.state.QuorumAt() >= timing.MaxAnswerAge
	if canFound && isLongOutage {
		if own := in.state.List.Share(in.state.Address()); own != nil {
			direct = append(direct, own)
		}
	}
	for _, address := range list.Without(slices.Sorted(maps.Keys(in.state.Peers)), []string{in.state.Address()}) {
		r := in.reportFromLocked(address)
		if r == nil || r.Answer == nil {
			continue
		}
		switch canonical, err := normalize(r.Answer.Addresses); {
		case err != nil || !slices.Equal(canonical, r.Answer.Addresses):
		case r.Answer.From == address:
			direct = append(direct, r.Answer)
		default:
			relayed = append(relayed, r.Answer)
		}
	}
	return direct, relayed
}

// askForLaterAnswer lets a new instance hear of a shared answer while a cached one lacks it. Nobody can call it yet, since
// it takes the address to listen at from its list.
func (in *Instance) askForLaterAnswer() {
	const maxAsked = 8 // keeps the traffic linear when many instances start at once
	in.mu.Lock()
	isDue := in.state.Address() == "" && in.state.List.Err == nil
	in.mu.Unlock()
	if !isDue {
		return
	}
	if in.contacts.transport.Load() == nil {
		in.serveAt(nil)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.contacts.startExchangeLocked(in.contacts.searchLocked())
	if in.state.FindReport(in.now(), func(r *report.Report) bool { return r.Quiet >= in.times.Settle }) != nil {
		for _, address := range in.state.List.Addresses[:min(maxAsked, len(in.state.List.Addresses))] { // the founder is among the first
			in.contacts.startExchangeLocked(address)
		}
	}
}

// normalize validates an answer, and returns its distinct addresses in canonical form, sorted.
func normalize(answer []string) (addresses []string, err error) {
	if len(answer) == 0 {
		return nil, errors.New("the discovery list is empty: it must name every instance, this one included")
	}
	for _, address := range answer {
		hostport.Check(func(format string, args ...any) { err = cmp.Or(err, fmt.Errorf(format, args...)) }, "an address from Discover", address)
		addresses = append(addresses, hostport.Canonical(address))
	}
	if err != nil {
		return nil, err
	}
	slices.Sort(addresses)
	return slices.Compact(addresses), nil
}
