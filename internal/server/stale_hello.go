package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

// A hello (the first frame of a handshake) can be handled long after the client has abandoned that connection attempt,
// because the network or the Authorize callback delayed it. The code in this file keeps such a stale hello from
// replacing a newer connection of the client, or a newer incarnation (a later process that has resumed the client's
// sessions).

var errStaleConnection = errors.New("quorumlock: client has abandoned this connection")

// watchForHangUp reads the frame after the hello in the background, so that cc.ctx is canceled as soon as the client
// hangs up.
func (cc *clientConn) watchForHangUp() {
	next := make(chan []byte, 1)
	cc.nextFrame = next
	cc.wg.Go(func() {
		if frame, err := cc.stream.Receive(); err != nil {
			cc.cancel(err)
		} else {
			next <- frame
		}
	})
}

// receive returns the next frame from the client, including a frame that watchForHangUp has read.
func (cc *clientConn) receive() ([]byte, error) {
	next := cc.nextFrame
	if next == nil {
		return cc.stream.Receive()
	}
	cc.nextFrame = nil
	select {
	case frame := <-next:
		return frame, nil
	case <-cc.ctx.Done():
		return nil, context.Cause(cc.ctx)
	}
}

// confirmHello returns nil if the client is still waiting for its welcome.
//
// The server must choose the new incarnation's number, which is one more than the last in the log, before it calls
// confirmHello. The confirmation then proves that the client had not started another connection attempt when the number
// was chosen. A later attempt therefore chooses the same incarnation number or, if the log has recorded a takeover
// meanwhile, a higher one. Only a higher incarnation number can take over the sessions, so this attempt never
// supersedes a later one.
func (cc *clientConn) confirmHello() error {
	if err := cc.stream.Send([]byte{protocol.FrameConfirmHello}); err != nil {
		return err
	}
	frame, err := cc.receive()
	if err == nil && (len(frame) == 0 || frame[0] != protocol.FrameConfirmHello) {
		return fmt.Errorf("%w: no confirmation", protocol.ErrMalformed)
	}
	return err
}

// isNewerThan reports whether cc is a later connection of the same client than other.
func (cc *clientConn) isNewerThan(other *clientConn) bool {
	// Each incarnation numbers its command batches from its own range.
	incarnation, otherIncarnation := cc.firstBatch/sessions.Numbers, other.firstBatch/sessions.Numbers
	return cmp.Or(cmp.Compare(incarnation, otherIncarnation), cmp.Compare(cc.hello.Attempt, other.hello.Attempt)) > 0
}
