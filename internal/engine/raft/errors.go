package raft

import (
	"errors"
	"fmt"
)

// Errors returned by an Engine, which runs one Raft group, or by a Host, which runs all the Engines of a replica.
var (
	ErrClosed           = errors.New("quorumlock: closed")                      // the Host has been closed
	ErrDropped          = errors.New("quorumlock: proposal dropped")            // the request will certainly never take effect
	ErrOutcomeUnknown   = errors.New("quorumlock: outcome of proposal unknown") // the request may still take effect
	ErrSnapshotCanceled = errors.New("quorumlock: snapshot canceled")           // writing or restoring a snapshot was canceled
	ErrRemoved          = errors.New("quorumlock: replica was removed")         // this replica was removed from the cluster
	ErrRemovedFromGroup = fmt.Errorf("%w from a group", ErrRemoved)             // this replica was removed from the Engine's group, but maybe not yet from the others
)
