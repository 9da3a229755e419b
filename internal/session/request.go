package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session/admission"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// A AcquireArgs is what an acquire asks for, once it was checked.
type AcquireArgs struct {
	Name    string   // the only name, or the first
	Names   []string // all, if there are several
	Options AcquireOptions
	Ticket  *admission.Ticket // nil if the call has nothing to wait for
}

// Quoted names the locks, for errors.
func (r *AcquireArgs) Quoted() string {
	if len(r.Names) == 0 {
		return strconv.Quote(r.Name)
	}
	return fmt.Sprintf("%q", r.Names)
}

// Refused is the error of a request that the cluster refused. It names a single lock once.
func (r *AcquireArgs) Refused(why error) error {
	switch why.(type) {
	case *locktype.HeldError, *locktype.ModeError:
		if len(r.Names) == 0 {
			return why
		}
	}
	return fmt.Errorf("acquire %s: %w", r.Quoted(), why)
}

// IsFast reports whether a name of the request is of the fast tier.
func (r *AcquireArgs) IsFast() bool {
	return shard.IsFast(r.Name) || slices.ContainsFunc(r.Names, shard.IsFast)
}

// CheckAcquire returns the request for the arguments of an acquire, or what is wrong with them.
func (hr *Manager) CheckAcquire(ctx context.Context, names []string, opts []AcquireOption) (AcquireArgs, error) {
	if len(names) == 1 {
		r := AcquireArgs{Name: names[0], Options: OptionsOf(opts)}
		return r, errors.Join(check.Context(ctx), check.Lockable(r.Name), r.Options.check(hr.ElectionTimeout))
	}
	t := OptionsOf(opts)
	sorted, err := check.Names(names)
	if err := errors.Join(check.Context(ctx), err, t.check(hr.ElectionTimeout)); err != nil {
		return AcquireArgs{}, err
	}
	if t.Linger > 0 {
		return AcquireArgs{}, check.Invalid("Linger", fmt.Sprintf("%d names", len(names)), "must be for one name")
	}
	if t.Mode != queue.Exclusive {
		return AcquireArgs{}, fmt.Errorf("%w: %d names at once can only be held exclusively: acquire them one by one", errs.ErrMode, len(names))
	}
	return AcquireArgs{Name: sorted[0], Names: sorted, Options: t}, nil
}
