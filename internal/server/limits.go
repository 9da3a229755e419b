package server

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

const (
	// maxFramesPerSecond limits the rate at which a client's frames are read. MaxNoopBatches limits how many
	// consecutive command batches of a client may have no effect. A correct client stays far below both.
	maxFramesPerSecond, MaxNoopBatches = 1 << 15, 100
	// maxQueries limits the pending reads of a client, including those that it has abandoned. At most maxLargeQueries of
	// them run at once, not counting those with a response of fixed size.
	maxQueries, maxLargeQueries = 4 * protocol.MaxQueries, 64
	// maxResponseStreams limits the watches and lists of a client.
	maxResponseStreams = 1000
	// maxPendingAuth limits how many requests of a client may wait for the application to authorize them.
	maxPendingAuth = 1 << 13
	// maxOutboxBytes limits the bytes queued for a slow client. Beyond that limit the connection is closed. The client
	// then reconnects and gets a fresh snapshot of its sessions and locks, which does not count toward the limit.
	maxOutboxBytes = 32 << 20
)

var (
	errConnReplaced     = errors.New("quorumlock: a newer connection of the client has replaced this one")
	errNotReady         = errors.New("quorumlock: this replica is not ready")
	errSlowClient       = errors.New("quorumlock: client reads too slowly")
	errHandshakeTimeout = errors.New("quorumlock: client did not complete its handshake in time")
	errClientExpired    = errors.New("quorumlock: client's registration has expired: its lease was not renewed")

	// ErrNoopBatches closes the connection of a client after more than MaxNoopBatches consecutive batches without
	// effect.
	ErrNoopBatches = fmt.Errorf("%w: its batches have no effect", protocol.ErrMalformed)
	// ErrFull rejects a client for which this replica has no capacity.
	ErrFull = errors.New("quorumlock: this replica has reached its limit on clients")
)
