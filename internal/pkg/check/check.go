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

// Context returns an error if ctx is nil or done.
func Context(ctx context.Context) error {
	if ctx == nil {
		return NilError("ctx")
	}
	if err := ctx.Err(); err != nil {
		return endedError{err}
	}
	return nil
}

// An endedError reports a ctx that was done on arrival. It is formatted only on demand, since an overloaded program makes
// many such calls.
type endedError struct{ ctxErr error }

func (e endedError) Error() string {
	return "quorumlock: ctx had ended before the call: " + e.ctxErr.Error()
}

func (e endedError) Unwrap() error { return e.ctxErr }

// ContextAndName validates the context and the lock name of a call.
func ContextAndName(ctx context.Context, name string) error {
	return errors.Join(Context(ctx), Name(name))
}

// Name returns an error if name is not a valid lock name.
func Name(name string) error {
	if name == "" || len(name) > wire.MaxName || !utf8.ValidString(name) {
		return Invalid("name", Quote(name), fmt.Sprintf("must be 1 to %d bytes of UTF-8", wire.MaxName))
	}
	return nil
}

// Lockable is like Name, but also rejects reserved names. The fast tier grants locks from one replica's memory, and a
// replica owns a slot (partition) of that tier by holding a lock with a reserved name. A caller that held such a lock
// would block that slot.
func Lockable(name string) error {
	if strings.HasPrefix(name, shard.OwnershipLockPrefix) {
		return Invalid("name", Quote(name), fmt.Sprintf("must not begin with %q: replicas lock these names for the fast tier", shard.OwnershipLockPrefix))
	}
	return Name(name)
}

// Names validates the names of a multi-lock acquire and returns them sorted, as log entries require.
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

// RemoteTTL checks the TTL of a process that is no instance against the limit of a cluster of instances. limit is 0 for
// any other cluster.
func RemoteTTL(ttl, limit time.Duration) error {
	if limit > 0 && ttl > limit {
		return fmt.Errorf("%v: must be at most %v for a remote client of instances (Options.Discover), "+
			"because they may wait no longer for the client's locks when they bootstrap a new cluster", ttl, limit)
	}
	return nil
}

// TTL returns an error if a session TTL is too short to outlive a leader change, or exceeds limits.MaxTTL. election is
// the election timeout.
func TTL(ttl, election time.Duration) error {
	switch {
	case ttl < limits.MinTTLElectionTimeouts*election:
		return fmt.Errorf("%v: must be at least %d times the election timeout of %v, so that a session outlives a change of leader",
			ttl, limits.MinTTLElectionTimeouts, election)
	case ttl > limits.MaxTTL:
		return fmt.Errorf("%v: must be at most %v", ttl, limits.MaxTTL)
	}
	return nil
}

// Audit validates the By and Reason fields of an administrative action.
func Audit(a locktype.Audit) error {
	var errs []error
	for _, f := range []struct{ field, text string }{{"By", a.By}, {"Reason", a.Reason}} {
		if f.text == "" || !wire.ValidText(f.text, wire.MaxReason) || strings.Contains(f.text, "\x00") {
			errs = append(errs, Invalid("Audit."+f.field, Quote(f.text),
				fmt.Sprintf("must be 1 to %d bytes of UTF-8, none of them zero", wire.MaxReason)))
		}
	}
	return errors.Join(errs...)
}

// NilError returns the error for an argument that must not be nil.
func NilError(what string) error {
	return &locktype.InvalidError{What: what, Value: "nil", Rule: "must not be nil"}
}

// Invalid returns the error for an argument whose value violates a rule.
func Invalid(what, value, rule string) error {
	return &locktype.InvalidError{What: what, Value: value, Rule: rule}
}

// InvalidValue returns the error for a Value option (text that a holder attaches to its lock) that is too long or not
// UTF-8.
func InvalidValue(value string) error {
	return Invalid("Value", Quote(value), fmt.Sprintf("must be UTF-8 of at most %d bytes", wire.MaxValue))
}

// InvalidLimit returns the error for a Limit option (the number of permits of a counted lock) that is out of range.
func InvalidLimit(limit int) error {
	return Invalid("Limit", strconv.Itoa(limit), fmt.Sprintf("must be 1 to %d", wire.MaxPermits))
}

// Quote quotes text for an error message. It shortens a long text to a prefix and its length.
func Quote(text string) string {
	if len(text) <= 64 {
		return strconv.Quote(text)
	}
	return fmt.Sprintf("%q... of %d bytes", text[:32], len(text))
}

// CommonOptions validates the options that replicas and clients share, and calls errorf for each violation.
func CommonOptions(errorf func(string, ...any), owner string, ttl, election time.Duration) {
	if len(owner) > wire.MaxOwner || !utf8.ValidString(owner) {
		errorf("Owner %s: must be UTF-8 of at most %d bytes", Quote(owner), wire.MaxOwner)
	}
	if election < limits.MinElectionTimeout {
		errorf("ElectionTimeout is %v: must be at least %v", election, limits.MinElectionTimeout)
	}
	if err := TTL(ttl, election); err != nil {
		errorf("SessionTTL is %w", err)
	}
}

// Collect runs validate and joins all errors that it reports through errorf. It returns nil if there are none.
func Collect(validate func(errorf func(string, ...any))) error {
	var errs []error
	validate(func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) })
	return errors.Join(errs...)
}
