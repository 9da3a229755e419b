package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
)

// The causes with which a spread ends a term.
var (
	errKeyMoves   = fmt.Errorf("%w: the key moves to another process", ErrResigned)
	errKeyRemoved = fmt.Errorf("%w: the key is no longer listed", ErrResigned)
)

// A spreadLoop makes a plan whenever one of its inputs has changed, and carries the plan out. Each input has a goroutine
// of its own, so that no slow call delays a plan.
type spreadLoop struct {
	*spreadCall
	lister     *keyLister
	watch      *spreadWatch
	membership *membership
	keys       *keySet
	reporter   *spreadReporter
	planner    spread.Planner

	healthErr atomic.Pointer[error] // nil while the process is healthy

	session        *quorumlock.Session // of the last plan; nil while the process is not a member
	acceptingSince time.Time           // zero while the member accepts no keys
	isFailing      bool                // by the last plan
	stopCause      error               // nil until the member begins to stop
	stopDeadline   time.Time           // when the remaining terms end without a receiver
}

func newSpreadLoop(call *spreadCall, keys func(context.Context) ([]string, error), lead func(context.Context, string, *Term) error) *spreadLoop {
	l := &spreadLoop{
		spreadCall: call,
		lister:     newKeyLister(call, keys),
		keys:       newKeySet(call, lead),
	}
	l.membership = newMembership(call, l.keys.move)
	l.watch = newSpreadWatch(call, l.membership)
	l.reporter = &spreadReporter{spreadCall: call, membership: l.membership, keys: l.keys, loads: newLoadReport(l.keys)}
	if len(call.health) > 0 {
		l.healthErr.Store(&ErrUnhealthy) // until the first check has passed
	}
	return l
}

// run returns once ctx has ended or the node has failed, and all functions have returned.
func (l *spreadLoop) run(ctx context.Context) error {
	// The terms, the watch and the membership outlast ctx, because a member that stops still hands over its keys.
	background, stopBackground := context.WithCancel(context.WithoutCancel(ctx))
	running, stop := context.WithCancelCause(ctx)
	l.keys.running = running
	var failure atomic.Pointer[error]
	fail := func(err error) {
		failure.CompareAndSwap(nil, &err)
		stop(err)
	}
	var inputs sync.WaitGroup
	inputs.Go(func() { fail(l.watch.run(background)) })
	inputs.Go(func() { fail(l.membership.run(background)) })
	inputs.Go(func() { l.lister.run(running) })
	inputs.Go(func() { l.followHealth(running) })
	defer func() {
		stopBackground()
		inputs.Wait()
		l.reporter.close()
		l.membership.leave(ctx)
	}()
	defer door.Routes(l.node).AddSpread(l.prefix, l.lister.lookUp)()
	defer l.keys.states.close()
	questions := door.Publisher(l.node).NewValue(work.OfSpread.Lock(l.prefix), l.keys.answer)
	questions.Set(work.Member)
	defer questions.Set("")
	defer context.AfterFunc(running, l.wake)()
	defer context.AfterFunc(lifetimeOf(l.node), l.wake)()

	for {
		if l.stopCause == nil && running.Err() != nil {
			l.stopCause = context.Cause(running)
			l.stopDeadline = time.Now().Add(spread.ReceiverPatience)
		}
		isFinished := l.stopCause != nil && l.keys.count() == 0
		next := l.step(background, time.Now()) // the last step brings the statistics up to date
		if isFinished {
			break
		}
		l.awaitChange(next)
		if l.stopCause == nil {
			l.gatherChanges(running)
		} else {
			l.gatherChanges(lifetimeOf(l.node))
		}
	}
	if err := failure.Load(); err != nil {
		return errors.Join(*err, ctx.Err())
	}
	return ctx.Err()
}

// followHealth keeps healthErr up to date until ctx ends. One check serves all keys.
func (l *spreadLoop) followHealth(ctx context.Context) {
	const problem = "the health check fails, so this process runs no keys"
	var warning standingWarning
	defer warning.clear()
	report := func(err error) (recovered func()) {
		warning.set(l.spreadCall, problem, err)
		return func() {}
	}
	for l.health.await(ctx, report) == nil {
		warning.clear()
		l.healthErr.Store(nil)
		l.wake()
		healthy, cancel := context.WithCancelCause(ctx)
		var checks sync.WaitGroup
		l.health.watch(healthy, cancel, &checks)
		<-healthy.Done()
		if cause := context.Cause(healthy); ctx.Err() == nil {
			l.healthErr.Store(&cause)
			l.keys.endAll(cause)
			l.wake()
			report(cause)
		}
		checks.Wait()
		if sleep(ctx, l.health.shortestInterval()) != nil {
			return
		}
	}
}

// awaitChange waits until an input has changed, or until next unless that is zero.
func (l *spreadLoop) awaitChange(next time.Time) {
	var timeout <-chan time.Time
	if !next.IsZero() {
		timeout = time.After(time.Until(next))
	}
	select {
	case <-l.changed:
	case <-timeout:
	case <-l.watch.loadsChanged:
		select {
		case <-l.changed:
		case <-timeout:
		case <-time.After(spread.EventualPlanDelay):
		}
	}
}

// gatherChanges lets further changes arrive before the next plan, unless ctx ends.
func (l *spreadLoop) gatherChanges(ctx context.Context) {
	_ = sleep(ctx, spread.MinPlanDelay+time.Duration(l.lister.current().list.Len())*spread.PlanDelayPerKey)
	select {
	case <-l.changed: // the next plan covers this change too
	default:
	}
}

// step makes one plan and carries it out. It returns when the next plan is due without a change, or the zero time.
func (l *spreadLoop) step(ctx context.Context, now time.Time) (next time.Time) {
	local, established := l.localState(now)
	plan, isSynced := l.plan(local, now)
	if isSynced {
		l.keys.othersAccept.Store(plan.OthersAccept)
	}
	l.keys.giveUp(plan.GiveUp, cmp.Or(l.stopCause, errKeyMoves))
	for _, claim := range plan.Take {
		l.keys.take(ctx, l.session, claim)
	}
	if plan.WantsList {
		l.lister.hurry()
	}
	if isSynced && plan.IsFailing != l.isFailing {
		l.isFailing = plan.IsFailing
		l.wake()
	}
	// The probe of a rolling update needs to pass only once, so it also waits while the answer is unknown.
	isUnknown := !isSynced && !l.watch.isRefused.Load()
	l.reporter.holdRollout(local.List == nil && (plan.OthersCanList || isUnknown))
	next = earliest(plan.Next, established)
	next = earliest(next, l.keys.outage.update(l.keys.failures.count() > local.Work.Working, now))
	if l.stopCause != nil {
		l.keys.withdrawClaims(l.stopCause)
		mayHaveReceiver := plan.OthersAccept || !isSynced
		if mayHaveReceiver && l.session != nil && now.Before(l.stopDeadline) {
			next = earliest(next, l.stopDeadline)
		} else {
			l.keys.endAll(l.stopCause)
		}
	}
	return earliest(next, l.reporter.report(local, &plan, now))
}

// localState ends the terms that the member must no longer have, and returns what the member knows of itself. established
// is when a new member becomes established, or the zero time.
func (l *spreadLoop) localState(now time.Time) (local spread.Local, established time.Time) {
	if session := l.membership.session(); session != l.session {
		l.session = session
		l.keys.unsettleAll()
		l.acceptingSince = time.Time{}
	}
	if l.session != nil {
		local.Session = l.session.ID()
	}
	listing := l.lister.current()
	local.List = l.keys.applyList(listing.list)
	local.ListedAt = listing.requestedAt
	local.ListFailing = listing.isFailing
	local.Processes = door.Core(l.node).CountProcesses()
	local.Work = l.keys.failures.work(l.keys.count())
	healthErr := l.healthErr.Load()
	if healthErr != nil {
		l.keys.endAll(*healthErr) // the last plan may have taken keys just as the check failed
	}
	switch {
	case l.stopCause != nil:
		local.State = spread.Stopping
	case healthErr != nil:
		local.State = spread.Unhealthy
	case local.List == nil:
		local.State = spread.NoList
	case l.watch.isRefused.Load():
		local.State = spread.NoWatch
	case l.isFailing:
		local.State = spread.Failing
	default:
		local.State, established = l.seniority(now)
	}
	if !local.State.Accepts() || l.session == nil {
		l.acceptingSince = time.Time{}
	}
	local.AcceptingSince = l.acceptingSince
	return local, established
}

// seniority returns the state of a member that accepts keys, and when that state ends.
func (l *spreadLoop) seniority(now time.Time) (state spread.State, until time.Time) {
	if l.acceptingSince.IsZero() {
		l.acceptingSince = now
	}
	state = spread.New
	until = l.acceptingSince.Add(spread.NewFor)
	if door.Core(l.node).CrashesInARow() > 0 {
		state = spread.Restarted
		until = l.acceptingSince.Add(spread.RestartedFor)
	}
	if now.Before(until) {
		return state, until
	}
	return spread.Established, time.Time{}
}

// plan returns an empty plan while the view is incomplete.
func (l *spreadLoop) plan(local spread.Local, now time.Time) (plan spread.Plan, isSynced bool) {
	isSynced = l.watch.read(func(view *spread.View) {
		local.Claims, local.Busy = l.keys.claims(l.session, func(key string) bool { return view.Holds(local.Session, key) })
		plan = l.planner.Plan(view, local, now)
	})
	return plan, isSynced
}

// earliest returns the earlier of two times, where the zero time means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
