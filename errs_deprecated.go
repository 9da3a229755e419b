package quorumlock

import (
	"errors"
	"fmt"
)

var (
	// ErrName matches the error for an invalid name or set of names.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrName = errors.New("quorumlock: bad name")
	// ErrNameTwice matches the error for a set with a duplicate name.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrNameTwice = fmt.Errorf("%w: given twice", ErrName)
	// ErrTooManyNames matches the error for more than MaxNames names.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrTooManyNames = fmt.Errorf("%w: too many names", ErrName)
	// ErrDuration matches the error for an invalid MaxHold, MinHold or LockDelay.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrDuration = errors.New("quorumlock: bad duration")
	// ErrReason matches the error for an invalid Audit.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrReason = errors.New("quorumlock: who wants it, and why?")
	// ErrValue matches the error for an invalid Value.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrValue = errors.New("quorumlock: bad value")
	// ErrNilContext matches the error for a nil context.
	//
	// Deprecated: Use [ErrInvalid] or [InvalidError].
	ErrNilContext = errors.New("quorumlock: nil context")
	// ErrUpgrade is returned by Hold.Upgrade. It matches ErrMode.
	//
	// Deprecated: Release the hold, and acquire the lock exclusively.
	ErrUpgrade = fmt.Errorf("%w: a shared hold cannot become exclusive, since two that try would wait for each other: "+
		"release it and acquire", ErrMode)
)
