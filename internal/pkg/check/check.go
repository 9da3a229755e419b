// Package check validates the arguments of calls and the options of a process. Each error names the value and
// the rule.
package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// Context reports a context that is nil or has ended.
func Context(ctx context.Context) error {
	if ctx == nil {
		return Nil("ctx")
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("quorumlock: ctx had ended before the call: %w", err)
	}
	return nil
}

// Call reports what is wrong with the context and the name of a call.
func Call(ctx context.Context, name string) error {
	return errors.Join(Context(ctx), Name(name))
}

// Name reports a name that cannot be locked.
func Name(name string) error {
	if name == "" || len(name) > wire.MaxName || !utf8.ValidString(name) {
		return Invalid("name", Quote(name), fmt.Sprintf("must be 1 to %d bytes of UTF-8", wire.MaxName))
	}
	return nil
}

// Lockable reports a name that callers cannot lock. With the lock of a slot they would stop a part of the fast tier.
func Lockable(name string) error {
	if strings.HasPrefix(name, shard.SlotPrefix) {
		return Invalid("name", Quote(name), fmt.Sprintf("must not begin with %q: replicas lock these names for the fast tier", shard.SlotPrefix))
	}
	return Name(name)
}

// Names returns what is wrong with the names of one acquisition, and them in
// the order in which the log wants them.
func Names(names []string) ([]string, error) {
	rule := fmt.Sprintf("must be 1 to %d different names", wire.MaxNames)
	switch {
	case len(names) == 0:
		return nil, Invalid("names", "no name given", rule)
	case len(names) > wire.MaxNames:
		return nil, Invalid("names", fmt.Sprintf("%d names", len(names)), rule)
	}
	var errs []error
	for _, name := range names {
		errs = append(errs, Lockable(name))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	sorted := slices.Sorted(slices.Values(names))
	for i, name := range sorted[1:] {
		if sorted[i] == name {
			return nil, Invalid("names", fmt.Sprintf("%q twice", name), rule)
		}
	}
	return sorted, nil
}

// TTL reports a TTL that could not outlive a change of leader.
func TTL(ttl, election time.Duration) error {
	switch {
	case ttl < limits.TTLElections*election:
		return fmt.Errorf("%v: must be at least %d times the election timeout of %v, so that a session outlives a change of leader",
			ttl, limits.TTLElections, election)
	case ttl > limits.MaxTTL:
		return fmt.Errorf("%v: must be at most %v", ttl, limits.MaxTTL)
	}
	return nil
}

// Audit returns what is wrong with an audit.
func Audit(a locktype.Audit) error {
	var faults []error
	for _, f := range []struct{ field, text string }{{"By", a.By}, {"Reason", a.Reason}} {
		if f.text == "" || !wire.ValidText(f.text, wire.MaxReason) || strings.Contains(f.text, "\x00") {
			faults = append(faults, Invalid("Audit."+f.field, Quote(f.text),
				fmt.Sprintf("must be 1 to %d bytes of UTF-8, none of them zero", wire.MaxReason)))
		}
	}
	return errors.Join(faults...)
}

// Nil is for an argument that must not be nil.
func Nil(what string) error {
	return &locktype.InvalidError{What: what, Value: "nil", Rule: "must not be nil"}
}

// Invalid returns the error of an argument whose value breaks a rule.
func Invalid(what, value, rule string) error {
	return &locktype.InvalidError{What: what, Value: value, Rule: rule}
}

// InvalidValue is the error of a Value that cannot be published.
func InvalidValue(value string) error {
	return Invalid("Value", Quote(value), fmt.Sprintf("must be UTF-8 of at most %d bytes", wire.MaxValue))
}

// InvalidLimit is the error of a number of permits that is out of range.
func InvalidLimit(limit int) error {
	return Invalid("Limit", strconv.Itoa(limit), fmt.Sprintf("must be 1 to %d", wire.MaxPermits))
}

// Quote quotes what is too long for an error by its beginning.
func Quote(text string) string {
	if len(text) <= 64 {
		return strconv.Quote(text)
	}
	return fmt.Sprintf("%q... of %d bytes", text[:32], len(text))
}

// Process reports the faults in the options that replicas and clients share.
func Process(fault func(string, ...any), owner string, ttl, election time.Duration) {
	if len(owner) > wire.MaxOwner || !utf8.ValidString(owner) {
		fault("Owner %s: must be UTF-8 of at most %d bytes", Quote(owner), wire.MaxOwner)
	}
	if election < limits.MinElectionTimeout {
		fault("ElectionTimeout is %v: must be at least %v", election, limits.MinElectionTimeout)
	}
	if err := TTL(ttl, election); err != nil {
		fault("SessionTTL is %w", err)
	}
}

// Collect returns all faults that report finds as one error, or nil.
func Collect(report func(fault func(string, ...any))) error {
	var faults []error
	report(func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) })
	return errors.Join(faults...)
}
