package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A client cannot tell a frozen server from a slow one. So it starts another attempt to connect when one takes long, and lets
// the first one continue. The first acceptable welcome wins. See "Slow answers" in docs/design/clients.md.

// errSuperseded is the error of an attempt that another attempt has made unnecessary.
var errSuperseded = errors.New("quorumlock: another attempt to connect has succeeded")

// An attempt dials a server, sends a hello and waits for the welcome, in a goroutine of its own. It changes no state of the
// client.
type attempt struct {
	cancel context.CancelFunc // also closes the connection, unless keep was called
	done   chan struct{}      // closed once the fields below are set

	link establishedLink
	keep func() (ok bool) // passes the connection to the caller; fails if the attempt was canceled or has expired
	took time.Duration
	err  error

	// attemptSet.mu guards these.
	dialTime   time.Duration
	sentHello  bool
	hasWelcome bool
	isSpare    bool // it has outlasted the winner: see attemptSet.keepSpares
}

// An attemptSet has the attempts of one Conn whose results have not been used yet.
type attemptSet struct {
	welcomed chan struct{} // signaled when an attempt has received a welcome

	mu     sync.Mutex // a leaf lock
	open   []*attempt // oldest first
	linked uint64     // the server of the current link, or 0
}

// start runs a new attempt, for at most limit. It calls hello after the dial.
func (s *attemptSet) start(ctx context.Context, limit time.Duration, dial link.Dial, hello func() protocol.Hello) *attempt {
	a := &attempt{done: make(chan struct{})}
	ctx, a.cancel = context.WithTimeout(ctx, limit)
	s.mu.Lock()
	s.open = append(s.open, a)
	s.mu.Unlock()
	go func() {
		if err := s.run(ctx, a, dial, hello); err != nil {
			a.err = withContextError(ctx, err)
			s.discard(a)
		}
		close(a.done)
		if a.err == nil {
			proc.Signal(s.welcomed)
		}
	}()
	return a
}

func (s *attemptSet) run(ctx context.Context, a *attempt, dial link.Dial, hello func() protocol.Hello) error {
	start := time.Now()
	stream, err := dial(ctx)
	if err != nil {
		return err
	}
	a.link.stream = stream
	a.keep = context.AfterFunc(ctx, func() {
		s.discard(a)
		stream.Close()
	})
	if !s.markHelloSent(a, time.Since(start)) {
		return errSuperseded
	}
	a.link.welcome, err = exchangeHello(stream, hello(), func() bool { return s.confirm(a) })
	a.took = time.Since(start)
	if err == nil && !s.markWelcomed(a) {
		return errSuperseded
	}
	return err
}

// exchangeHello sends the hello and returns the welcome. In between, the server may ask the client to confirm that it
// is still waiting.
func exchangeHello(stream link.Stream, hello protocol.Hello, confirm func() bool) (w protocol.Welcome, err error) {
	// A relay may have refused the link and hung up already. Its reason can then still be read.
	sendErr := stream.Send(protocol.JSONFrame(protocol.FrameHello, hello))
	frame, err := stream.Receive()
	if err == nil && len(frame) > 0 && frame[0] == protocol.FrameConfirmHello {
		if !confirm() {
			return w, errSuperseded
		}
		if err = stream.Send([]byte{protocol.FrameConfirmHello}); err == nil {
			frame, err = stream.Receive()
		}
	}
	switch {
	case err != nil:
		return w, cmp.Or(sendErr, err)
	case len(frame) == 0 || frame[0] != protocol.FrameWelcome:
		return w, fmt.Errorf("%w: no welcome", protocol.ErrMalformed)
	}
	if err := protocol.ReadJSON(frame, &w); err != nil {
		return w, err
	}
	isFromRelay := w.Groups == 0 // its rejection names no revision
	if w.Revision == 0 && !isFromRelay {
		return w, errOlderReplica
	}
	return w, nil
}

// markHelloSent reports whether an attempt is still needed, and if so records that it sends its hello.
func (s *attemptSet) markHelloSent(a *attempt, dialTime time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.dialTime = dialTime
	a.sentHello = slices.Contains(s.open, a)
	return a.sentHello
}

// markWelcomed records that an attempt has its welcome, and reports whether the attempt is still needed.
func (s *attemptSet) markWelcomed(a *attempt) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.hasWelcome = true
	return !s.isNeedlessSpareLocked(a)
}

// dialTime returns how long an attempt's dial took, or 0 if that has not succeeded.
func (s *attemptSet) dialTime(a *attempt) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return a.dialTime
}

// confirm reports whether an attempt may let its server begin a new incarnation of a resumable client. If so, it cancels all
// other attempts, since that incarnation would supersede theirs.
func (s *attemptSet) confirm(a *attempt) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.isSpare || !slices.Contains(s.open, a) {
		return false
	}
	for _, other := range s.open {
		if other != a {
			other.cancel()
		}
	}
	s.open = []*attempt{a}
	return true
}

// firstWelcomed returns the oldest attempt that has received a welcome, or nil.
func (s *attemptSet) firstWelcomed() *attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.open {
		if proc.IsClosed(a.done) {
			return a
		}
	}
	return nil
}

// newestSpare returns the newest attempt if that is a spare, and otherwise nil.
func (s *attemptSet) newestSpare() *attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.open); n > 0 && s.open[n-1].isSpare {
		return s.open[n-1]
	}
	return nil
}

// await returns the first attempt that receives a welcome. It fails if latest fails first, or after patience.
func (s *attemptSet) await(latest *attempt, patience time.Duration) (*attempt, error) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		select {
		case <-s.welcomed:
		case <-latest.done:
		case <-timer.C:
			return nil, unansweredError(patience)
		}
		hasEnded := proc.IsClosed(latest.done)
		if a := s.firstWelcomed(); a != nil {
			return a, nil
		}
		if hasEnded {
			return nil, cmp.Or(latest.err, errSuperseded)
		}
	}
}

// An unansweredError says for how long an attempt has had no answer. The attempt continues.
type unansweredError time.Duration

func (e unansweredError) Error() string {
	return fmt.Sprintf("no answer within %v", proc.RoundForDisplay(time.Duration(e)))
}

// discard ends an attempt, and closes its connection.
func (s *attemptSet) discard(a *attempt) {
	a.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open = slices.DeleteFunc(s.open, func(other *attempt) bool { return other == a })
}

// keepWinner passes the connection of an attempt to the caller, and reports false if that is closed already. It cancels the
// earlier attempts, and treats the later ones like keepSpares.
func (s *attemptSet) keepWinner(winner *attempt) bool {
	s.mu.Lock()
	i := slices.Index(s.open, winner)
	isOpen := i >= 0 && winner.keep()
	if isOpen {
		for _, a := range s.open[:i+1] {
			a.cancel()
		}
		s.open = slices.Delete(s.open, 0, i+1)
		s.linked = 0 // the client has left its last link, and setLinked may not have heard of that yet
	}
	s.mu.Unlock()
	if !isOpen {
		s.discard(winner)
		return false
	}
	s.keepSpares()
	return true
}

// keepSpares is called once the client has a link that works. The attempts that could still replace it continue as spares.
//
// A server keeps only a client's newest connection, so a spare that reaches the link's server
// replaces the link. The reconnect then uses the spare, and need not start over.
func (s *attemptSet) keepSpares() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range s.open {
		a.isSpare = true
	}
	s.cancelNeedlessSparesLocked()
}

// setLinked records the server of the current link, or 0 if there is no link.
func (s *attemptSet) setLinked(replica uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.linked = replica
	s.cancelNeedlessSparesLocked()
}

func (s *attemptSet) cancelNeedlessSparesLocked() {
	s.open = slices.DeleteFunc(s.open, func(a *attempt) bool {
		isNeedless := s.isNeedlessSpareLocked(a)
		if isNeedless {
			a.cancel()
		}
		return isNeedless
	})
}

// isNeedlessSpareLocked reports whether an attempt is a spare that cannot replace the link. Such a spare must not wait for the
// next reconnect or move: its server may have died by then, and its welcome would still win.
func (s *attemptSet) isNeedlessSpareLocked(a *attempt) bool {
	switch {
	case !a.isSpare:
		return false
	case !a.hasWelcome:
		return !a.sentHello
	}
	w := &a.link.welcome
	return w.RejectReason != "" || s.linked != 0 && s.linked != w.Replica
}

// cancelAll ends all attempts. It returns the error of the oldest that had no welcome, or nil.
func (s *attemptSet) cancelAll() (oldest error) {
	s.mu.Lock()
	open := s.open
	s.open = nil
	s.mu.Unlock()
	for _, a := range slices.Backward(open) {
		a.cancel()
		if <-a.done; a.err != nil {
			oldest = a.err
		}
	}
	return oldest
}
