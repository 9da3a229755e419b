package raft

import (
	"errors"
	"fmt"
)

// Errors returned by an Engine or a Host.
var (
	ErrClosed  = errors.New("quorumlock: closed")
	ErrDropped = errors.New("quorumlock: proposal dropped")
	ErrUnknown = errors.New("quorumlock: outcome of proposal unknown")
	ErrStopped = errors.New("quorumlock: stopped")
	ErrRemoved = errors.New("quorumlock: replica was removed")
	ErrLeft    = fmt.Errorf("%w from a group", ErrRemoved)
)
