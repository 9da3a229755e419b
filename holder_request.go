package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/quorumlock/quorumlock/queue"
)

// A request is what an acquire asks for, once it was checked.
type request struct {
	name    string   // the only name, or the first
	names   []string // all, if there are several
	options acquireOptions
}

// what names the locks, for errors.
func (r *request) what() string {
	if len(r.names) == 0 {
		return strconv.Quote(r.name)
	}
	return fmt.Sprintf("%q", r.names)
}

// refused is the error of a request that the cluster refused. It names a single lock once.
func (r *request) refused(why error) error {
	switch why.(type) {
	case *HeldError, *ModeError:
		if len(r.names) == 0 {
			return why
		}
	}
	return fmt.Errorf("acquire %s: %w", r.what(), why)
}

// isFast reports whether a name of the request is of the tier.
func (r *request) isFast() bool { return isFast(r.name) || slices.ContainsFunc(r.names, isFast) }

// checkRequest returns the request for the arguments of an acquire, or what is wrong with them.
func (n *holder) checkRequest(ctx context.Context, names []string, opts []AcquireOption) (request, error) {
	if len(names) == 1 {
		r := request{name: names[0], options: optionsOf(opts)}
		return r, errors.Join(checkCtx(ctx), checkLockable(r.name), r.options.check(n.ElectionTimeout))
	}
	t := optionsOf(opts)
	sorted, err := checkNames(names)
	if err := errors.Join(checkCtx(ctx), err, t.check(n.ElectionTimeout)); err != nil {
		return request{}, err
	}
	if t.linger > 0 {
		return request{}, newInvalid("Linger", fmt.Sprintf("%d names", len(names)), "must be for one name")
	}
	if t.mode != queue.Exclusive {
		return request{}, fmt.Errorf("%w: %d names at once can only be held exclusively: acquire them one by one", ErrMode, len(names))
	}
	return request{name: sorted[0], names: sorted, options: t}, nil
}
