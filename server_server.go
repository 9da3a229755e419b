package quorumlock

import (
	"errors"
	"fmt"
	"time"
)

// clientLevel is the lowest feature level that knows clients.
const clientLevel = 6

// resumeLevel is the lowest one that knows clients that can be resumed.
const resumeLevel = 8

// bundleLevel is the lowest feature level that knows entries with those of several clients.
const bundleLevel = 8

var (
	errOtherLink = errors.New("quorumlock: client has another link")
	errEarly     = errors.New("quorumlock: this replica is not ready")
	errIdle      = fmt.Errorf("%w: its batches have no effect", errLink)
)

var (
	errSlow      = errors.New("quorumlock: client reads too slowly")
	errForgotten = errors.New("quorumlock: client was forgotten: it was not renewed")
	errFull      = errors.New("quorumlock: this replica has as many clients as it may have")
)

const (
	// maxFrames is how many frames a second are read of a client, and maxIdle how many of its batches in a row
	// may have no effect. An honest client comes near neither.
	maxFrames, maxIdle = 1 << 15, 100
	// maxQuestions is how many reads of a client may be under way, and maxStreams how many watches and lists.
	maxQuestions = 64
	maxStreams   = 1000
	// maxTold is of how many holders a client is told that does not get a lock.
	maxTold = 16
)

const (
	// maxLate is how many requests of a client may wait for a decision of the application.
	maxLate = 1 << 13
	// maxWaiting is how many bytes may wait for a client that is slow to read, beside what it is shown of the
	// state. Beyond that its link ends, and it is shown the state when it comes again.
	maxWaiting = 32 << 20
)

const (
	// maxEnrolments is how many new clients a second a guest may bring, and enrolmentBurst how many at once.
	maxEnrolments, enrolmentBurst = 512, 4096
	// maxClientTTL is after what time a client without sessions is forgotten, at most.
	maxClientTTL = time.Minute
)

// A client is a process without a replica. It is a node whose batches go to a replica over a link, and
// whose effects come back over it. This file has what both ends say to each other. client.go is the client's end, which
// asks by the functions in quorum.go; serve.go is the replica's, guests.go has what it accepts, and reads.go what it
// answers. The argument is in docs/design/clients.md.

// This file has the reads of clients: the replica behind the link answers as it would answer its own process.
