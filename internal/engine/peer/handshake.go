package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// greet does the acceptor's half of the handshake. It waits as long as any dialler, who decides when to give up.
func (t *Transport) greet(raw net.Conn) (hello, net.Conn, error) {
	timeout := t.base(maxHandshake) + t.allowance()
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	_ = raw.SetDeadline(time.Now().Add(timeout))
	tune(raw)
	conn, err := t.secure(ctx, raw, 0)
	if err != nil {
		if errors.Is(err, errNoTLS) {
			t.refuse(raw, &hello{}, &Refusal{Code: CodeCertificate, By: t.cfg.Self.Replica, Text: "this replica uses TLS, and the other one does not"})
		}
		return hello{}, nil, err
	}
	h, err := t.answer(conn)
	if err != nil {
		return hello{}, nil, err
	}
	_ = raw.SetDeadline(time.Time{})
	return h, conn, nil
}

// answer reads the greeting and says welcome, or refuses.
func (t *Transport) answer(conn net.Conn) (hello, error) {
	var buf []byte
	kind, payload, err := readFrame(conn, maxGreeting, &buf)
	if err != nil {
		return hello{}, err
	}
	switch kind {
	case kindAsk:
		return hello{}, t.runs(conn, payload)
	case kindQuery:
		return hello{}, t.stand(conn, payload)
	case kindHello:
	default:
		return hello{}, errForeign
	}
	h, err := t.examine(conn, payload, nil, "")
	if err != nil {
		t.refuse(conn, &h, err)
		return hello{}, err
	}
	welcome, err := t.hello(h.Replica, "")
	if err != nil {
		return hello{}, err
	}
	return h, writeFrame(conn, kindWelcome, welcome, &buf)
}

// examine decides about a greeting that came over conn. dialled is the connection that this replica has dialled at addr,
// and nil if the other has dialled.
func (t *Transport) examine(conn net.Conn, payload []byte, dialled *Conn, addr string) (hello, error) {
	self := t.cfg.Self
	refuse := func(code Code, format string, args ...any) error {
		return &Refusal{Code: code, By: self.Replica, Text: fmt.Sprintf(format, args...), Members: self.Members, Bootstrapped: t.bootstrapped()}
	}
	h, version, err := decodeHello(payload)
	switch {
	case version != protocol:
		return h, refuse(CodeProtocol, "protocol version %d, not %d", version, protocol)
	case err != nil:
		return h, err
	case h.Cluster != self.Cluster:
		return h, t.refuseForeign(&h)
	case self.Replica == 0:
		return h, t.refuseAsEmpty(&h)
	}
	switch t.classify(&h, addr); {
	case h.relation == otherCluster:
		return h, t.refuseForeign(&h)
	case h.to != self.Replica:
		return h, refuse(CodeReplica, "this is replica %d, not %d", self.Replica, h.to)
	case h.Replica == self.Replica:
		return h, refuse(CodeReplica, "replica %d is here", self.Replica)
	case dialled != nil && h.Replica != dialled.replica:
		return h, refuse(CodeReplica, "replica %d answered in place of %d", h.Replica, dialled.replica)
	}
	// Before anything is noted under the id that the other claims.
	if err := t.vouch(conn, h.Replica); err != nil {
		return h, refuse(CodeCertificate, "%v", err)
	}
	if err := t.refuseUnexpected(&h); err != nil {
		return h, err
	}
	if err := t.differs(&h); err != nil {
		return h, err
	}
	if refusal := t.disowned(&h); refusal != nil {
		return h, refusal
	}
	if refusal := t.undisturbed(&h); refusal != nil {
		return h, refusal
	}
	return h, t.admit(&h, dialled)
}

// admit records a greeting and what it tells, unless the record refuses it.
func (t *Transport) admit(h *hello, dialled *Conn) error {
	self := &t.cfg.Self
	ended, overruled, disputes, err := t.cfg.Book.admit(self.Replica, h)
	t.overrule(overruled)
	if err != nil {
		// This replica's disk, and nothing that the other could mend.
		if !errors.As(err, new(*Refusal)) && t.trouble.first(fmt.Sprint("record of ", h.Replica)) {
			t.cfg.Logger.Warn("connection refused: the record of the peer cannot be written", "peer", h.Replica, "err", err)
		}
		return err
	}
	t.trouble.greeted(h.Replica)
	t.trouble.forgetForeign(h.Address)
	t.tellDisputes(disputes)
	if t.cfg.Met != nil {
		t.cfg.Met(h.Identity)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range ended { // they are told why when they dial again
		t.cutLocked(id, dialled)
	}
	t.meetLocked(h, dialled != nil)
	t.hearLocked(h.Replica, time.Now())
	return nil
}

// hearGossip records when the sender of a welcome last heard the other replicas. It counts back from when the greeting was sent,
// which is before the welcome was written. Counted from its arrival, each exchange would add its delay, and a dead replica would
// seem to be heard for as long as the others greet each other. The age of a greeting is unknown, so only welcomes count.
func (t *Transport) hearGossip(welcome *hello, greeted time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range welcome.news {
		if n.heard >= 0 && n.replica != t.cfg.Self.Replica {
			t.hearLocked(n.replica, greeted.Add(-n.heard))
		}
	}
}

// hello is this replica's greeting to another, which it has dialled at an address, or "".
func (t *Transport) hello(to uint64, dialled string) ([]byte, error) {
	if t.cfg.Show != nil {
		if err := t.cfg.Show(); err != nil {
			return nil, err
		}
	}
	h := hello{Identity: t.cfg.Self, to: to, dialled: dialled, keepalive: true, compact: true}
	h.Bootstrapped = t.bootstrapped()
	t.cfg.Book.tell(&h, t.Heard)
	return h.encode(), nil
}

// refuse tells the sender of a greeting why, if the error is a refusal.
func (t *Transport) refuse(conn net.Conn, h *hello, err error) {
	refusal, ok := errors.AsType[*Refusal](err)
	if !ok {
		return
	}
	r := *refusal // the callback may have kept it
	if r.relation = h.relation; r.Code.endsID() {
		r.Unused = t.cfg.Book.Unused(t.cfg.Self.Replica)
	}
	if werr := writeFrame(conn, kindRefuse, r.encode(), new([]byte)); werr != nil {
		t.cfg.Logger.Debug("refusal not sent", "err", werr)
	}
}

// refused reports that replica by will not talk to this one. What another says in its place, such as who it is itself,
// is only an error. verify is asked about a refusal over which this replica might stop.
func (t *Transport) refused(by uint64, payload []byte, verify func(*Refusal) bool) error {
	r, err := decodeRefusal(payload)
	if err != nil {
		return err
	}
	if r.By != by && r.Code != CodeReplica && r.Code != CodeCluster && r.Code != CodeProtocol {
		return r
	}
	if r.Code.stops() && !verify(r) {
		r = t.downgrade(r)
	}
	t.cfg.Refused(r)
	return r
}
