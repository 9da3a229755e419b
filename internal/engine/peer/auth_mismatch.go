package peer

import (
	"errors"
	"net"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// A Mismatch is the error of a connection whose ends have no way to authenticate each other, because their options differ.
type Mismatch int

// The mismatches, from the view of the process that reports them.
const (
	SecretsOnlyHere Mismatch = iota + 1
	SecretsOnlyThere
	SecretsDiffer // the other end may also have only certificates
	TLSOnlyHere
	TLSOnlyThere
)

// Describe says how the options of this process differ from those of the named one.
func (m Mismatch) Describe(other string) string {
	switch m {
	case SecretsOnlyHere:
		return "Options.Secrets is set here, but not at " + other
	case SecretsOnlyThere:
		return "Options.Secrets is set at " + other + ", but not here"
	case TLSOnlyHere:
		return "Options.TLS is set here, but not at " + other
	case TLSOnlyThere:
		return "Options.TLS is set at " + other + ", but not here"
	}
	return other + " has none of the secrets that are in Options.Secrets here"
}

func (m Mismatch) Error() string {
	switch m {
	case TLSOnlyHere:
		return "TLS authentication failed: the other side does not use TLS, and this replica does"
	case TLSOnlyThere:
		return "TLS authentication failed: the other side uses TLS, and this replica does not"
	}
	return "authentication failed: " + m.Describe("the other side")
}

func (m Mismatch) Unwrap() error { return errTLSAuth }

// mismatchWithPlaintext returns how a process with TLS or secrets differs from one that has neither.
func (a Auth) mismatchWithPlaintext() Mismatch {
	if len(a.Secrets) > 0 {
		return SecretsOnlyHere
	}
	return TLSOnlyHere
}

// mismatchWithOffer returns how this process differs from a dialer that offers none of its credentials. It returns 0 if
// the dialer is not a process of this library.
func (a Auth) mismatchWithOffer(protocols []string) Mismatch {
	switch offersSecret := slices.ContainsFunc(protocols, isSecretProtocol); {
	case offersSecret && len(a.Secrets) > 0:
		return SecretsDiffer
	case offersSecret:
		return SecretsOnlyThere
	case !slices.Contains(protocols, alpnProtocol):
		return 0
	case len(a.Secrets) > 0:
		return SecretsOnlyHere
	}
	return TLSOnlyThere
}

// The texts of the rejections of a plaintext dialer. Dialers compare them, so they must not change.
const (
	dialerLacksTLS    = "this replica uses TLS, and the other one does not"
	dialerLacksSecret = "the refusing process has Options.Secrets, and the other one does not"
)

// dialerUsesTLS is the text with which a plaintext process rejects TLS. The dialer sees only that the answer is not TLS.
const dialerUsesTLS = "this process does not use TLS, and the other one does"

// demandsSecret reports whether an encoded rejection says that the dialer lacks a secret.
func demandsSecret(encoded []byte) bool {
	rejection, err := decodeRejection(encoded)
	return err == nil && rejection.Text == dialerLacksSecret
}

// MismatchOf returns the mismatch for which a connection has failed, or 0.
func MismatchOf(err error) Mismatch {
	if rejection, ok := errors.AsType[*Rejection](err); ok && rejection.Text == dialerLacksTLS {
		return TLSOnlyThere
	}
	m, _ := errors.AsType[Mismatch](err)
	return m
}

// ReportedError returns the connection error that the leader has reported as text. It restores a Mismatch, so that a
// follower advises the same step as the leader.
func ReportedError(text string) error {
	for m := SecretsOnlyHere; m <= TLSOnlyThere; m++ {
		if text == m.Error() {
			return m
		}
	}
	return errors.New(printable.Escape(text))
}

// IsAuthError reports whether a dial has failed because one end did not accept the credentials of the other.
func IsAuthError(err error) bool {
	rejection, ok := errors.AsType[*Rejection](err)
	return ok && rejection.Code == CodeBadCertificate || errors.Is(err, errTLSAuth)
}

// MayLackTLS reports whether the other end has closed the connection during the TLS handshake. Replicas of earlier
// releases do that if they have no TLS, and so do instances of release 6691710f.
func MayLackTLS(err error) bool { return errors.Is(err, errPeerMayLackTLS) }

// A refusedDialer is an inbound connection that ended with a Mismatch.
type refusedDialer struct {
	mismatch Mismatch
	host     string
	at       time.Time
}

// recordOtherCredentials notes the time if a connection in either direction has failed with a Mismatch.
func (t *Transport) recordOtherCredentials(err error) {
	if MismatchOf(err) != 0 {
		t.otherCredentialsAt.Store(new(time.Now()))
	}
}

// MetOtherCredentials reports whether a connection has recently failed with a Mismatch. The process at the other end may
// be part of a running cluster.
func (t *Transport) MetOtherCredentials(within time.Duration) bool {
	at := t.otherCredentialsAt.Load()
	return at != nil && time.Since(*at) < within
}

// recordMismatch remembers an inbound connection if err is a Mismatch.
func (t *Transport) recordMismatch(raw net.Conn, err error) {
	t.recordOtherCredentials(err)
	if m := MismatchOf(err); m != 0 {
		t.refusedDialer.Store(&refusedDialer{m, hostOf(raw.RemoteAddr().String()), time.Now()})
	}
}

// InboundMismatch returns the last mismatch with a dialer, if that was recent and came from the IP address in addr.
// Otherwise it returns 0.
func (t *Transport) InboundMismatch(addr string) Mismatch {
	last := t.refusedDialer.Load()
	if last == nil || time.Since(last.at) >= failureTTL || last.host != hostOf(addr) {
		return 0
	}
	return last.mismatch
}
