package forward

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// The response to a forwarded call is a series of frames, each of which begins with one of these bytes.
const (
	frameOutput = 'o' // a part of the call's output
	frameResult = 'r' // a wireError, which ends the response; it has no Text after a success
)

var errCallInterrupted = fmt.Errorf("%w: the replica that was asked has stopped or is unreachable, so the call may or may not have taken effect", errs.ErrNoQuorum)

// CallLeader has the leader's replica carry out an administrative call, and copies its output to out. It waits for a
// leader, but sends the call only once.
func (e *Endpoint) CallLeader(ctx context.Context, call json.RawMessage, out io.Writer) error {
	for {
		changed := e.Env.Changed.Wait()
		leader := e.Router.Leader()
		reason := leader.WaitReason
		if leader.IsSelf {
			return e.callHosted(ctx, call, out)
		}
		if leader.Address != "" {
			s, err := e.Router.Dial(ctx, leader.Address)
			if err == nil {
				defer s.Close()
				return sendCall(ctx, s, call, out)
			}
			reason = err.Error()
			changed = nil // a failed dial waits in any case
		}
		if !e.Env.Sleep(e.Times.Round, ctx.Done(), changed) {
			return e.Env.Err()
		}
		if ctx.Err() != nil {
			return errs.WithContext(fmt.Errorf("%w: %s", errs.ErrNoQuorum, reason), ctx.Err())
		}
	}
}

// sendCall sends a call over s, copies its output to out, and returns its result.
func sendCall(ctx context.Context, s *peer.Stream, call json.RawMessage, out io.Writer) error {
	defer context.AfterFunc(ctx, s.Close)()
	s.SetReceiveLimit(exchange.MaxMessageBytes)
	if exchange.Send(s, exchange.Message{Call: call}) != nil {
		return interrupted(ctx)
	}
	for {
		frame, err := s.Receive()
		if err != nil || len(frame) == 0 {
			return interrupted(ctx)
		}
		if frame[0] == frameOutput {
			if _, err := out.Write(frame[1:]); err != nil {
				return err
			}
			continue
		}
		result := new(wireError)
		if json.Unmarshal(frame[1:], result) != nil {
			return interrupted(ctx)
		}
		if result.Text != "" {
			return result
		}
		return nil
	}
}

// interrupted returns the error of a call that got no result.
func interrupted(ctx context.Context) error {
	if ctx.Err() != nil {
		return errs.WithContext(errCallInterrupted, ctx.Err())
	}
	return errCallInterrupted
}

// callHosted has the hosted replica carry out a call.
func (e *Endpoint) callHosted(ctx context.Context, call json.RawMessage, out io.Writer) error {
	r := e.Host.Replica()
	if r == nil || !e.mayBeginCall(r) {
		return errCallInterrupted
	}
	err := r.Call(ctx, call, out)
	if errors.Is(err, errs.ErrClosed) || errors.Is(err, errs.ErrRemoved) { // they would mean that the caller's node has stopped
		return errCallInterrupted
	}
	return err
}

// Serve carries out a call that another instance has forwarded. The call is canceled when the stream closes.
func (e *Endpoint) Serve(call json.RawMessage, s *peer.Stream) {
	var hello serviceHello
	if json.Unmarshal(call, &hello) == nil && hello.Method == methodServiceStream {
		e.serveServiceStream(hello.Cluster, s)
		return
	}
	ctx, cancel := context.WithCancel(e.Env.Ctx)
	hungUp := make(chan struct{})
	go func() {
		defer close(hungUp)
		defer cancel()
		_, _ = s.Receive()
	}()
	err := e.callHosted(ctx, call, outputWriter{s})
	if sendResult(s, err) != nil {
		s.Close()
	}
	<-hungUp // closing first could discard the result
}

func sendResult(s *peer.Stream, err error) error {
	result := new(wireError)
	if err != nil {
		result = newWireError(err, adminErrorNames)
	}
	text, _ := json.Marshal(result) // cannot fail for this type
	return s.Send(append([]byte{frameResult}, text...))
}

type outputWriter struct{ s *peer.Stream }

func (w outputWriter) Write(p []byte) (n int, err error) {
	for part := range slices.Chunk(p, exchange.MaxMessageBytes-1) {
		if err := w.s.Send(append([]byte{frameOutput}, part...)); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}
