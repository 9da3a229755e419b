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

// AcquireArgs holds the validated arguments of an acquire.
type AcquireArgs struct {
	Name    string   // the only name, or the first
	Names   []string // all names in sorted order, if there are several
	Options AcquireOptions
	// Ticket is the call's place in the arrival order while admission control holds it back in this process, for
	// example during an overload. It is nil if the call could proceed at once.
	Ticket *admission.Ticket
}

// QuotedNames returns the quoted lock names, for error messages.
func (r *AcquireArgs) QuotedNames() string {
	if len(r.Names) == 0 {
		return strconv.Quote(r.Name)
	}
	return fmt.Sprintf("%q", r.Names)
}

// RejectionError adds the lock names to the cause of a rejection, unless the cause already names the only lock.
func (r *AcquireArgs) RejectionError(cause error) error {
	switch cause.(type) {
	case *locktype.HeldError, *locktype.ModeError:
		if len(r.Names) == 0 {
			return cause
		}
	}
	return fmt.Errorf("acquire %s: %w", r.QuotedNames(), cause)
}

// IsFast reports whether any of the names belongs to the fast tier, whose locks one replica serves from memory.
func (r *AcquireArgs) IsFast() bool {
	return shard.IsFast(r.Name) || slices.ContainsFunc(r.Names, shard.IsFast)
}

// CheckAcquire validates the arguments of an acquire and returns them as AcquireArgs.
func (m *Manager) CheckAcquire(ctx context.Context, names []string, opts []AcquireOption) (AcquireArgs, error) {
	if len(names) == 1 {
		r := AcquireArgs{Name: names[0], Options: OptionsOf(opts)}
		// Lockable rejects invalid and reserved names. check.Names below applies it to each name.
		return r, errors.Join(check.Context(ctx), check.Lockable(r.Name), r.Options.validate(m.ElectionTimeout))
	}
	o := OptionsOf(opts)
	sorted, err := check.Names(names)
	if err := errors.Join(check.Context(ctx), err, o.validate(m.ElectionTimeout)); err != nil {
		return AcquireArgs{}, err
	}
	if o.Linger > 0 { // Linger keeps a lock cached in this process after its release
		return AcquireArgs{}, check.Invalid("Linger", fmt.Sprintf("%d names", len(names)), "must be used with a single lock name")
	}
	if o.Mode != queue.Exclusive {
		return AcquireArgs{}, fmt.Errorf("%w: %d names at once can only be held exclusively: acquire them one by one", errs.ErrMode, len(names))
	}
	return AcquireArgs{Name: sorted[0], Names: sorted, Options: o}, nil
}
