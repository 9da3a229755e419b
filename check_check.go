package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/wire"
)

// checkCtx reports a context that is nil or has ended.
func checkCtx(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("quorumlock: ctx had ended before the call: %w", err)
	}
	return nil
}

// checkCall reports what is wrong with the context and the name of a call.
func checkCall(ctx context.Context, name string) error {
	return errors.Join(checkCtx(ctx), checkName(name))
}

// checkName reports a name that cannot be locked.
func checkName(name string) error {
	if name == "" || len(name) > wire.MaxName || !utf8.ValidString(name) {
		return newInvalid("name", shortened(name), fmt.Sprintf("must be 1 to %d bytes of UTF-8", wire.MaxName))
	}
	return nil
}

// checkLockable reports a name that callers cannot lock. With the lock of a slot they would stop a part of the fast tier.
func checkLockable(name string) error {
	if strings.HasPrefix(name, slotPrefix) {
		return newInvalid("name", shortened(name), fmt.Sprintf("must not begin with %q: replicas lock these names for the fast tier", slotPrefix))
	}
	return checkName(name)
}

// checkNames returns what is wrong with the names of one acquisition, and them in
// the order in which the log wants them.
func checkNames(names []string) ([]string, error) {
	rule := fmt.Sprintf("must be 1 to %d different names", wire.MaxNames)
	switch {
	case len(names) == 0:
		return nil, newInvalid("names", "no name given", rule)
	case len(names) > wire.MaxNames:
		return nil, newInvalid("names", fmt.Sprintf("%d names", len(names)), rule)
	}
	var errs []error
	for _, name := range names {
		errs = append(errs, checkLockable(name))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	sorted := slices.Sorted(slices.Values(names))
	for i, name := range sorted[1:] {
		if sorted[i] == name {
			return nil, newInvalid("names", fmt.Sprintf("%q twice", name), rule)
		}
	}
	return sorted, nil
}

// checkTTL reports a TTL that could not outlive a change of leader.
func checkTTL(ttl, election time.Duration) error {
	switch {
	case ttl < ttlElections*election:
		return fmt.Errorf("%v: must be at least %d times the election timeout of %v, so that a session outlives a change of leader", ttl, ttlElections, election)
	case ttl > maxTTL:
		return fmt.Errorf("%v: must be at most %v", ttl, maxTTL)
	}
	return nil
}

// checkAudit returns what is wrong with an audit.
func checkAudit(a Audit) error {
	var faults []error
	for _, f := range []struct{ field, text string }{{"By", a.By}, {"Reason", a.Reason}} {
		if f.text == "" || !wire.ValidText(f.text, wire.MaxReason) || strings.Contains(f.text, "\x00") {
			faults = append(faults, newInvalid("Audit."+f.field, shortened(f.text), fmt.Sprintf("must be 1 to %d bytes of UTF-8, none of them zero", wire.MaxReason)))
		}
	}
	return errors.Join(faults...)
}

// errNil is for an argument that must not be nil.
func errNil(what string) error {
	return &InvalidError{What: what, Value: "nil", Rule: "must not be nil"}
}

// newInvalid returns the error of an argument whose value breaks a rule.
func newInvalid(what, value, rule string) error {
	return &InvalidError{What: what, Value: value, Rule: rule}
}

// invalidValue is the error of a Value that cannot be published.
func invalidValue(value string) error {
	return newInvalid("Value", shortened(value), fmt.Sprintf("must be UTF-8 of at most %d bytes", wire.MaxValue))
}

// invalidLimit is the error of a number of permits that is out of range.
func invalidLimit(limit int) error {
	return newInvalid("Limit", strconv.Itoa(limit), fmt.Sprintf("must be 1 to %d", wire.MaxPermits))
}

// shortened quotes what is too long for an error by its beginning.
func shortened(text string) string {
	if len(text) <= 64 {
		return strconv.Quote(text)
	}
	return fmt.Sprintf("%q... of %d bytes", text[:32], len(text))
}

// checkProcess reports the faults in the options that replicas and clients share.
func checkProcess(fault func(string, ...any), owner string, ttl, election time.Duration) {
	if len(owner) > wire.MaxOwner || !utf8.ValidString(owner) {
		fault("Owner %q: must be UTF-8 of at most %d bytes", owner, wire.MaxOwner)
	}
	if election < minElectionTimeout {
		fault("ElectionTimeout is %v: must be at least %v", election, minElectionTimeout)
	}
	if err := checkTTL(ttl, election); err != nil {
		fault("SessionTTL is %w", err)
	}
}

// collectFaults returns all faults that report finds as one error, or nil.
func collectFaults(report func(fault func(string, ...any))) error {
	var faults []error
	report(func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) })
	return errors.Join(faults...)
}
