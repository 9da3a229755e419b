package peer

import (
	"errors"
	"net"
	"time"
)

// The texts of the rejections between a process with TLS and one without. Dialers compare the first, so it must not change.
const (
	dialerLacksTLS = "this replica uses TLS, and the other one does not"
	dialerUsesTLS  = "this instance does not use TLS, and the other one does"
)

// A tlsMismatch is an inbound connection of which only one end used TLS.
type tlsMismatch struct {
	host string
	at   time.Time
}

// refuseTLSMismatch records and answers an inbound connection if err shows that only one end uses TLS.
func (t *Transport) refuseTLSMismatch(raw net.Conn, err error) {
	var text string
	switch {
	case errors.Is(err, errPeerLacksTLS):
		text = dialerLacksTLS
	case errors.Is(err, errPeerRequiresTLS) && t.cfg.TLS == nil && t.cfg.InstanceStream != nil:
		text = dialerUsesTLS // the dialer sees only that the answer is not TLS
	default:
		return
	}
	t.tlsMismatch.Store(&tlsMismatch{hostOf(raw.RemoteAddr().String()), time.Now()})
	t.sendRejection(raw, &hello{}, &Rejection{Code: CodeBadCertificate, By: t.cfg.Self.Replica, Text: text})
}

// RefusedForTLS reports whether the last dialer that was refused because only one end used TLS came from the IP address
// in addr, and did so recently.
func (t *Transport) RefusedForTLS(addr string) bool {
	last := t.tlsMismatch.Load()
	return last != nil && time.Since(last.at) < failureTTL && last.host == hostOf(addr)
}

// IsTLSMismatch reports whether DialInstance has failed because only one end uses TLS.
func IsTLSMismatch(err error) bool {
	rejection, ok := errors.AsType[*Rejection](err)
	return ok && rejection.Text == dialerLacksTLS || errors.Is(err, errPeerLacksTLS)
}

// MayLackTLS reports whether the other end has closed the connection during the TLS handshake, as an instance of
// release 6691710f without TLS does.
func MayLackTLS(err error) bool { return errors.Is(err, errPeerMayLackTLS) && !isTimeout(err) }
