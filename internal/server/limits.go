package server

import (
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

const (
	// maxFrames is how many frames a second are read of a client, and MaxIdle how many of its batches in a row
	// may have no effect. An honest client comes near neither.
	maxFrames, MaxIdle = 1 << 15, 100
	// maxQuestions is how many reads of a client may be under way, and maxStreams how many watches and lists.
	maxQuestions = 64
	maxStreams   = 1000
	// maxLate is how many requests of a client may wait for a decision of the application.
	maxLate = 1 << 13
	// maxWaiting is how many bytes may wait for a client that is slow to read, beside what it is shown of the
	// state. Beyond that its link ends, and it is shown the state when it comes again.
	maxWaiting = 32 << 20
)

var (
	errOtherLink = errors.New("quorumlock: client has another link")
	errEarly     = errors.New("quorumlock: this replica is not ready")
	errSlow      = errors.New("quorumlock: client reads too slowly")
	errHandshake = errors.New("quorumlock: client did not complete its handshake in time")
	errForgotten = errors.New("quorumlock: client was forgotten: it was not renewed")

	// ErrIdle ends the link of a client of which more than MaxIdle batches in a row had no effect.
	ErrIdle = fmt.Errorf("%w: its batches have no effect", protocol.ErrMalformed)
	// ErrFull turns a client away for which this replica has no room.
	ErrFull = errors.New("quorumlock: this replica has as many clients as it may have")
)
