package simulation

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
)

// A processor is the simulated CPU of a replica. Unlike the fault starve, whose delay is given, its delay follows from the work
// that clients send. So their retries make it slower.
type processor struct {
	frameCost time.Duration

	mu        sync.Mutex
	busyUntil time.Time
}

const (
	// acceptFrames is the cost of accepting a connection, in frames.
	acceptFrames = 3
	// bytesPerFrame is the size that costs as much again as a frame. The long frames are those of handshakes.
	bytesPerFrame = 128
	// waitsPerProposal is how often an entry waits for a processor on its way through the log.
	waitsPerProposal = 3
)

// queue adds work that costs as much as the given number of frames, and returns when it will be done.
func (p *processor) queue(frames float64) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	wait := max(time.Until(p.busyUntil), 0)
	p.busyUntil = time.Now().Add(wait + time.Duration(frames*float64(p.frameCost)))
	return p.busyUntil
}

// delay returns how long new work would wait.
func (p *processor) delay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(time.Until(p.busyUntil), 0)
}

// measuredDelay is the delay that the replica measures. One simulated frame stands for many real ones, so a few in the queue are
// no starvation.
func (p *processor) measuredDelay() time.Duration {
	const ignoredFrames = 10
	return max(p.delay()-ignoredFrames*p.frameCost, 0)
}

// A sequence runs functions in their order, each no sooner than it is due.
type sequence struct {
	running *sync.WaitGroup

	mu   sync.Mutex
	last chan struct{} // closed when the last function has returned
}

func (s *sequence) at(due time.Time, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous, done := s.last, make(chan struct{})
	s.last = done
	s.running.Go(func() {
		defer close(done)
		<-time.After(time.Until(due))
		if previous != nil {
			<-previous
		}
		f()
	})
}

// dial connects once the processor has accepted the connection. A caller that gives up has cost the same.
func (p *processor) dial(ctx context.Context, dial link.Dial, running *sync.WaitGroup) (link.Stream, error) {
	s, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	if !pause(ctx, time.Until(p.queue(acceptFrames))) {
		s.Close()
		return nil, ctx.Err()
	}
	return &queuedStream{Stream: s, processor: p, frames: sequence{running: running}}, nil
}

// A queuedStream is a client's link whose frames wait for the replica's processor.
type queuedStream struct {
	link.Stream
	processor *processor
	frames    sequence
}

func (s *queuedStream) Send(frame []byte) error {
	frame = slices.Clone(frame)
	done := s.processor.queue(1 + float64(len(frame))/bytesPerFrame)
	s.frames.at(done, func() { _ = s.Stream.Send(frame) }) // the reader notices a closed link
	return nil
}

// A queuedHost is a replica's engine whose proposals wait for its processor.
type queuedHost struct {
	raft.Host
	processor *processor
	proposals *sequence
}

func (h queuedHost) Group(i int) raft.Engine { return queuedEngine{h.Host.Group(i), h} }

type queuedEngine struct {
	raft.Engine
	host queuedHost
}

func (e queuedEngine) RoundTrip() time.Duration { return waitsPerProposal * e.host.processor.delay() }

// Propose appends the entry even if its caller has stopped waiting, as Raft does.
func (e queuedEngine) Propose(ctx context.Context, entry []byte) error {
	result := make(chan error, 1)
	e.host.proposals.at(time.Now().Add(e.RoundTrip()), func() {
		brief, cancel := context.WithTimeout(context.Background(), time.Millisecond)
		defer cancel()
		result <- e.Engine.Propose(brief, entry)
	})
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
