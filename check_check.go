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

func checkCtx(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("quorumlock: ctx had ended before the call: %w", err)
	}
	return nil
}

func checkCall(ctx context.Context, name string) error {
	return errors.Join(checkCtx(ctx), checkName(name))
}

// checkName reports a name that cannot be locked.
func checkName(name string) error {
	if name == "" || len(name) > MaxNameLen || !utf8.ValidString(name) {
		return &InvalidError{"name", shortened(name), fmt.Sprintf("must be 1 to %d bytes of UTF-8", MaxNameLen)}
	}
	return nil
}

// checkLockable reports a name that callers cannot lock. With the lock of a slot they would stop a part of the fast tier.
func checkLockable(name string) error {
	if strings.HasPrefix(name, slotPrefix) {
		return &InvalidError{"name", shortened(name), fmt.Sprintf("must not begin with %q: replicas lock these names for the fast tier", slotPrefix)}
	}
	return checkName(name)
}

// checkNames returns what is wrong with the names of one acquisition, and them in
// the order in which the log wants them.
func checkNames(names []string) ([]string, error) {
	rule := fmt.Sprintf("must be 1 to %d different names", MaxNames)
	switch {
	case len(names) == 0:
		return nil, &InvalidError{"names", "no name given", rule}
	case len(names) > MaxNames:
		return nil, &InvalidError{"names", fmt.Sprintf("%d names", len(names)), rule}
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
			return nil, &InvalidError{"names", fmt.Sprintf("%q twice", name), rule}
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

func (a Audit) check() error {
	var faults []error
	for _, f := range []struct{ field, text string }{{"By", a.By}, {"Reason", a.Reason}} {
		if f.text == "" || !wire.ValidText(f.text, MaxReasonLen) || strings.Contains(f.text, "\x00") {
			faults = append(faults, &InvalidError{"Audit." + f.field, shortened(f.text), fmt.Sprintf("must be 1 to %d bytes of UTF-8, none of them zero", MaxReasonLen)})
		}
	}
	return errors.Join(faults...)
}

// errNil is for an argument that must not be nil.
func errNil(what string) error {
	return &InvalidError{What: what, Value: "nil", Rule: "must not be nil"}
}

func invalidValue(value string) error {
	return &InvalidError{"Value", shortened(value), fmt.Sprintf("must be UTF-8 of at most %d bytes", MaxValueLen)}
}

func invalidLimit(limit int) error {
	return &InvalidError{"Limit", strconv.Itoa(limit), fmt.Sprintf("must be 1 to %d", MaxPermits)}
}

// shortened quotes what is too long for an error by its beginning.
func shortened(text string) string {
	if len(text) <= 64 {
		return strconv.Quote(text)
	}
	return fmt.Sprintf("%q... of %d bytes", text[:32], len(text))
}
