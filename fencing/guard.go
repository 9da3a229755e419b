package fencing

import (
	"context"
	"errors"
	"fmt"
)

// MaxResourceLen is the maximum length of a resource name, in bytes. It equals the limit for lock names, so a lock's
// name can serve as the resource name.
const MaxResourceLen = 512

// A Guard checks a lock holder's fencing token before a protected store is written, to reject holders that lost the
// lock.
type Guard interface {
	// Admit records t as the resource's highest token and returns nil, or rejects t. An equal token is admitted,
	// because one holder writes many times. An older token is rejected with an error that matches ErrStale, the zero
	// token with ErrToken, and an invalid name with ErrResource. Any other error means that the token could not be
	// checked: the caller must not write, and may retry.
	//
	// Resource names are compared byte by byte. If ctx ends first, the error matches ctx.Err(), and the guard may or
	// may not have recorded t. Either is safe: t belongs to a real grant, so recording it rejects only earlier holders.
	Admit(ctx context.Context, resource string, t Token) error
}

// Check validates the arguments of Admit, without regard to earlier tokens. It returns an error for a ctx that is nil
// or has ended, ErrResource for a name that is empty or longer than MaxResourceLen, and ErrToken for the zero token.
// Every Admit calls it first.
func Check(ctx context.Context, resource string, t Token) error {
	switch {
	case ctx == nil:
		return errors.New("fencing: nil context")
	case resource == "":
		return fmt.Errorf("%w: it is empty", ErrResource)
	case len(resource) > MaxResourceLen:
		return fmt.Errorf("%w: %d bytes, at most %d are allowed", ErrResource, len(resource), MaxResourceLen)
	case t.IsZero():
		return fmt.Errorf("%w: zero, for %s; use the token of a granted lock", ErrToken, quoteTruncated(resource))
	case ctx.Err() != nil:
		return errContextEnded(ctx, resource, t)
	}
	return nil
}

// errContextEnded returns the error for a ctx that ended before t was compared with the admitted token.
func errContextEnded(ctx context.Context, resource string, t Token) error {
	return fmt.Errorf("fencing: token %d for %s not checked: %w", t, quoteTruncated(resource), ctx.Err())
}
