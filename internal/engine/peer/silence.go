package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
)

// probeHello is the hello of a replica with protocol version 0, which no release has.
var probeHello = string(make([]byte, 16))

// errProbed replaces the rejection of probeHello in the log, where it would look like a replica of an unknown release.
var errProbed = errors.New("an instance with Discover has checked whether this address responds")

// wrapTimeout explains the timeout of a handshake, and returns other errors unchanged. The kernel of a frozen process
// still accepts connections.
func wrapTimeout(err error) error {
	if isTimeout(err) {
		return fmt.Errorf("the connection is open, but the process does not respond: %w", err)
	}
	return err
}

// IsSilent reports whether no process of this library responds at addr, where DialInstance has failed with dialErr.
//
// A connection that was accepted and then closed proves nothing. A sidecar does that if its application does not
// listen. But so does a replica with Peers, and so does an instance of release 6691710f without TLS when it is dialed
// with TLS. IsSilent then dials again, with hellos to which those processes respond.
func (t *Transport) IsSilent(ctx context.Context, addr string, dialErr error) bool {
	switch {
	case isUnreachable(dialErr):
		return true
	case IsRejected(dialErr):
		return false
	}
	// The first hello names no cluster, and the second has protocol version 0. Each can only be rejected, and says nothing
	// about this process, so it needs no TLS. A process with TLS rejects plaintext with a response too.
	instanceHello, replicaHello := []byte(`{"cluster":""}`), []byte(probeHello)
	return !t.respondsTo(ctx, addr, kindInstanceHello, instanceHello) && !t.respondsTo(ctx, addr, kindHello, replicaHello)
}

// isUnreachable reports whether a dial has made no connection, or has timed out.
func isUnreachable(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial" || isTimeout(err) || errors.As(err, new(*net.DNSError))
}

// respondsTo sends one plaintext frame over a new connection, and reports whether anything comes back.
func (t *Transport) respondsTo(ctx context.Context, addr string, kind Kind, payload []byte) bool {
	_, err := dialRace[int64]{skipTLS: true, handshake: func(_ context.Context, raw, _ net.Conn) (int64, error) {
		defer func() { _ = raw.Close() }()
		if err := writeFrame(raw, kind, payload, new([]byte)); err != nil {
			return 0, err
		}
		return io.CopyN(io.Discard, raw, 1)
	}}.run(ctx, t, addr)
	return err == nil
}
