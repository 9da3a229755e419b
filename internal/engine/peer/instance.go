package peer

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"time"
)

// An instance is a process with Options.Discover. It may or may not host a replica, so instances connect to each other
// by address, without replica IDs or disk IDs.

// An instanceHello is the handshake message of both ends of a Stream between instances.
type instanceHello struct {
	Cluster         string        `json:"cluster"`
	ElectionTimeout time.Duration `json:"election_timeout"`      // determines the interval of keepalives
	PrefersTLS      bool          `json:"prefers_tls,omitempty"` // the sender has Auth.AllowPlaintext
	Revision        int           `json:"revision,omitempty"`    // its Config.InstanceRevision
}

// DialInstance opens a stream to the instance at addr, whose Config.InstanceStream receives the other end.
func (t *Transport) DialInstance(ctx context.Context, addr string) (*Stream, error) {
	verifyLeaf := t.verifierFor(0 /* replica: a shared certificate names none */)
	return dialRace[*Stream]{closeLoser: (*Stream).Close, verifyLeaf: verifyLeaf, handshake: func(_ context.Context, raw, conn net.Conn) (*Stream, error) {
		kind, payload, err := exchangeFrames(conn, kindInstanceHello, t.encodeInstanceHello())
		switch {
		case err != nil:
			return nil, err
		case kind == kindReject:
			if rejection, err := decodeRejection(payload); err == nil {
				return nil, fmt.Errorf("it refuses: %w", rejection)
			}
		case kind == kindInstanceHello:
			h, err := t.checkInstanceHello(conn, payload)
			if err != nil {
				return nil, err
			}
			return t.newInstanceStream(raw, conn, h)
		}
		return nil, errBadProtocol
	}}.run(ctx, t, addr)
}

// serveInstance completes the handshake with an instance, and runs Config.InstanceStream.
func (t *Transport) serveInstance(raw net.Conn, first firstFrame) {
	h, err := t.checkInstanceHello(first.conn, first.payload)
	if err == nil {
		err = writeFrame(first.conn, kindInstanceHello, t.encodeInstanceHello(), new([]byte))
	} else {
		t.sendRejection(first.conn, &hello{}, err)
	}
	if t.endHandshake(raw, err); err != nil {
		return
	}
	_ = raw.SetDeadline(time.Time{})
	if s, err := t.newInstanceStream(raw, first.conn, h); err == nil {
		defer s.Close()
		t.cfg.InstanceStream(s)
	}
}

func (t *Transport) encodeInstanceHello() []byte {
	h := instanceHello{Cluster: t.cfg.Self.Cluster, ElectionTimeout: t.cfg.Self.ElectionTimeout, PrefersTLS: t.cfg.Auth.AllowPlaintext, Revision: t.cfg.InstanceRevision}
	payload, _ := json.Marshal(h) // cannot fail for this type
	return payload
}

// checkInstanceHello decodes a hello, and checks its cluster name and the sender's certificate.
func (t *Transport) checkInstanceHello(conn net.Conn, payload []byte) (h instanceHello, err error) {
	if json.Unmarshal(payload, &h) != nil {
		return h, errBadProtocol
	}
	if err := t.cfg.Auth.checkPlaintext(conn, h.PrefersTLS); err != nil {
		return h, err
	}
	if err := t.verifyPeerCert(conn, 0 /* replica */); err != nil {
		return h, &Rejection{Code: CodeBadCertificate, Text: err.Error()}
	}
	if h.Cluster != t.cfg.Self.Cluster {
		return h, &Rejection{Code: CodeWrongCluster, Text: fmt.Sprintf("Options.Cluster is %q at the refusing instance, and %.128q at the other", t.cfg.Self.Cluster, h.Cluster)}
	}
	return h, nil
}

// newInstanceStream wraps a connection whose handshake is complete.
func (t *Transport) newInstanceStream(raw, conn net.Conn, h instanceHello) (*Stream, error) {
	c := t.newConn(raw, 0 /* replica */)
	c.conn, c.electionTimeout = conn, h.ElectionTimeout
	c.skipRoundTripSamples.Store(true)
	if !t.trackOutbound(c) {
		return nil, ErrClosed
	}
	c.startWatchdog()
	return &Stream{c: c, in: bufio.NewReader(c.reader()), instanceRevision: h.Revision}, nil
}

// InstanceRevision returns the Config.InstanceRevision of the other end of a stream between instances.
func (s *Stream) InstanceRevision() int { return s.instanceRevision }
