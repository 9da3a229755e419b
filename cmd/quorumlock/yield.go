package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// yieldPollInterval is how often "yield" reads the lock while it waits for the holders.
const yieldPollInterval = 100 * time.Millisecond

// A yieldReport says what became of a request to yield.
type yieldReport struct {
	outcome string // a value of api.Done.Outcome
	text    string
}

// yield implements "quorumlock yield". The holders decide whether they comply, so it watches them before it reports. The
// exit code says only whether the request was made, as scripts expect.
func (t *tool) yield() func(context.Context, []string) error {
	prepare := t.addRequestFlags()
	wait := t.flags.Duration("wait", 5*time.Second, "wait at most this long for the holders to release the lock;\n"+
		"for a key of a spread, wait for its next holder, by default "+keyYieldWait.String())
	return func(ctx context.Context, args []string) error {
		if err := checkWait(*wait); err != nil {
			return err
		}
		fields, err := prepare(yieldAction, args)
		if err != nil {
			return err
		}
		name := args[0]
		before, readErr := readCurrent[api.Lock](ctx, t, "lock.json", name) // a proxy may allow the request although it refuses this read
		result, err := t.performAction(ctx, yieldAction, fields)
		if err != nil {
			return t.adviseOnConflict(ctx, name, err)
		}
		if readErr == nil && len(before.Holders) == 0 {
			readErr = errors.New("the lock was granted just before the request")
		}
		if isKey(before) && !isGiven(t.flags, "wait") {
			*wait = keyYieldWait
		}
		report := unknownYield(name, readErr)
		if readErr == nil {
			report = t.awaitYield(ctx, name, before, *wait)
		}
		result.Outcome = report.outcome
		return t.printResult(result, report.text+"\n")
	}
}

// awaitYield reads the lock until none of its holders before the request has it, or wait has passed. For a key, it
// also waits for the next holder.
func (t *tool) awaitYield(ctx context.Context, name string, before api.Lock, wait time.Duration) yieldReport {
	for deadline := time.Now().Add(wait); ; {
		l, err := readCurrent[api.Lock](ctx, t, "lock.json", name)
		if err != nil {
			return unknownYield(name, err)
		}
		// A hold can get a new token, so it is identified by its request.
		l.Holders = slices.DeleteFunc(l.Holders, func(h api.Holder) bool { return h.Released })
		remaining := slices.DeleteFunc(slices.Clone(l.Holders), func(h api.Holder) bool {
			return !slices.ContainsFunc(before.Holders, func(a api.Holder) bool { return a.Session == h.Session && a.Hold == h.Hold })
		})
		isLate := !time.Now().Before(deadline)
		isMoving := isKey(before) && len(l.Holders) == 0 && l.DelayedUntil.IsZero()
		switch {
		case len(remaining) == 0 && (isLate || !isMoving):
			return endedYield(name, before, l, wait)
		case isLate:
			return ignoredYield(name, remaining, wait, ignoredYieldAdvice(name, before))
		}
		if err := pause(ctx, min(yieldPollInterval, time.Until(deadline))); err != nil {
			return unknownYield(name, err)
		}
	}
}

// endedYield reports that the former holders are gone. Only a lock delay shows that they lost the lock instead of releasing it.
func endedYield(name string, before, l api.Lock, waited time.Duration) yieldReport {
	owners := api.Printable(firstHolder(before).Owner)
	switch {
	case l.DelayedUntil.IsZero():
	case !before.DelayedUntil.IsZero(): // a shared or counted lock can have holders during another's delay
		return unknownYield(name, errors.New("the holds have ended, but an earlier lock delay hides whether they were released or lost"))
	default:
		return yieldReport{"lost", fmt.Sprintf("not released: %s has lost %s, and may still be working. The lock is in its lock delay.", owners, shellQuote(name))}
	}
	if isKey(before) {
		return yieldReport{"released", releasedKey(before, l, waited)}
	}
	now := "nobody holds it now"
	if h := firstHolder(l); len(l.Holders) > 0 {
		now = fmt.Sprintf("it is now held by %s, with token %s", h.Owner, h.Token)
	}
	return yieldReport{"released", fmt.Sprintf("done: %s: the hold of %s on %s has ended; %s", yieldAction.path, owners, shellQuote(name), api.Printable(now))}
}

func ignoredYield(name string, remaining []api.Holder, waited time.Duration, advice string) yieldReport {
	owners := firstHolder(api.Lock{Holders: remaining}).Owner
	return yieldReport{"held", fmt.Sprintf(`not released: %s is still held by %s, %v after the request.
%s
As a last resort, end the hold, although the holder may keep working:
    quorumlock force-release %s %s`,
		shellQuote(name), api.Printable(owners), waited, advice, asArgument(name), shellQuote(remaining[0].Token))}
}

// ignoredYieldAdvice says why the holders of l may have kept it, and what to check.
func ignoredYieldAdvice(name string, l api.Lock) string {
	if isKey(l) {
		return ignoredKeyAdvice(l)
	}
	const cause = "The holder may still be finishing, or may ignore requests, as election.Run does without the option election.Yield."
	return cause + stepAfterLine("check again with", "lock "+asArgument(name)) +
		"\nIf it is still held and quorumlock status says ok, shut down the holder's process."
}

func unknownYield(name string, cause error) yieldReport {
	return yieldReport{"unknown", "requested: the holders were asked to release the lock, but the result is unknown: " +
		api.Printable(fmt.Sprint(cause)) + stepAfterLine("check with", "lock "+asArgument(name))}
}

// asArgument returns name as the first argument of a command that the operator can paste.
func asArgument(name string) string {
	if strings.HasPrefix(name, "-") {
		return "-- " + shellQuote(name)
	}
	return shellQuote(name)
}
