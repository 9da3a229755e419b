package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
)

var (
	// errTLSAuth means that one side failed to authenticate to the other.
	errTLSAuth        = errors.New("peer: TLS authentication failed")
	errPeerMayLackTLS = errors.New("TLS handshake failed, and the other side may not use TLS")
	errRemoteAlert    = errors.New("the other side does not accept this replica's certificate or handshake, and its log says why")

	// errWillUsePlaintext ends a connection that is no sign of a mismatch.
	errWillUsePlaintext = errors.New("peer: the dialer has tried TLS, and will use plaintext instead")
)

// tlsConfig returns the settings that both ends share. creds is nil without certificates. verifyLeaf may be nil.
func (a Auth) tlsConfig(creds *credentials, use x509.ExtKeyUsage, verifyLeaf func(*x509.Certificate) error) *tls.Config {
	return &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		ClientAuth:                  tls.RequireAnyClientCert,
		InsecureSkipVerify:          true, // VerifyConnection checks the peer's key or identity instead of the host name
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if secret := a.secretFor(s.NegotiatedProtocol); secret != nil {
				return secret.verify(s.PeerCertificates)
			}
			if creds == nil || s.NegotiatedProtocol != alpnProtocol {
				return fmt.Errorf("the negotiated ALPN protocol is %q, not %q", s.NegotiatedProtocol, alpnProtocol)
			}
			if err := creds.verify(s.PeerCertificates, use); err != nil || verifyLeaf == nil {
				return err
			}
			return verifyLeaf(s.PeerCertificates[0])
		},
	}
}

// currentCredentials returns the contents of the TLS files, or nil without certificates.
func (a Auth) currentCredentials() *credentials {
	if a.Certificates == nil {
		return nil
	}
	return a.Certificates.current.Load()
}

// dialTLS performs the dialer's side of the TLS handshake. If the ends use certificates, verifyLeaf checks the identity
// of the other end, unless it is nil.
func (a Auth) dialTLS(ctx context.Context, raw net.Conn, verifyLeaf func(*x509.Certificate) error) (net.Conn, error) {
	creds := a.currentCredentials()
	conf := a.tlsConfig(creds, x509.ExtKeyUsageServerAuth, verifyLeaf)
	conf.NextProtos = a.offer()
	// TLS presents the first certificate whose issuer the other end asks for. An end that uses certificates asks for no
	// particular issuer, so the certificate from the files must come first.
	if creds != nil {
		conf.Certificates = append(conf.Certificates, creds.cert)
	}
	for _, s := range a.Secrets {
		conf.Certificates = append(conf.Certificates, s.cert)
	}
	conn := tls.Client(raw, conf)
	switch err := conn.HandshakeContext(ctx); {
	case err == nil:
		return conn, nil
	case errors.As(err, new(tls.RecordHeaderError)): // the answer is not TLS
		return nil, a.mismatchWithPlaintext()
	case isNoCommonProtocol(err) && len(a.Secrets) > 0:
		return nil, SecretsDiffer
	case isNoCommonProtocol(err):
		return nil, SecretsOnlyThere
	default:
		return nil, classifyTLSError(err)
	}
}

// isNoCommonProtocol reports whether the other end has refused all ALPN protocols. Package tls does not export the type
// of the alerts that it receives, so only the text can be compared.
func isNoCommonProtocol(err error) bool {
	const noApplicationProtocol tls.AlertError = 120
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" && op.Err.Error() == noApplicationProtocol.Error()
}

// accept returns the connection over which the dialer may send its first frame. The dialer's first byte shows whether
// it uses TLS. If the ends use certificates, the caller must still check the dialer's identity.
func (t *Transport) accept(ctx context.Context, raw net.Conn) (net.Conn, error) {
	var first [1]byte
	if _, err := io.ReadFull(raw, first[:]); err != nil {
		return nil, err
	}
	conn, auth := &peekedConn{Conn: raw, peeked: first[:]}, t.cfg.Auth
	switch dialsTLS := first[0] == tlsRecordHandshake; {
	case dialsTLS && auth.usesTLS():
		return auth.acceptTLS(ctx, conn)
	case dialsTLS:
		return nil, t.refuseTLS(ctx, conn)
	case auth.acceptsPlaintext():
		return conn, nil
	case first[0] != magic0: // such as a health check that sends HTTP
		return nil, errBadProtocol
	}
	return nil, t.refusePlaintext(raw)
}

// acceptTLS performs the accepting side of the TLS handshake.
func (a Auth) acceptTLS(ctx context.Context, raw net.Conn) (net.Conn, error) {
	var mismatch Mismatch
	conn := tls.Server(raw, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		creds := a.currentCredentials()
		conf := a.tlsConfig(creds, x509.ExtKeyUsageClientAuth, nil /* verifyLeaf */)
		offered := hello.SupportedProtos
		offersOnlySecrets := slices.ContainsFunc(offered, isSecretProtocol) && !slices.Contains(offered, alpnProtocol)
		switch secret := a.secretFor(offered...); {
		case secret != nil:
			conf.NextProtos = []string{secret.protocol}
			conf.Certificates = []tls.Certificate{secret.cert}
			conf.ClientCAs = secret.issuer
		case creds != nil && !offersOnlySecrets:
			conf.NextProtos = []string{alpnProtocol}
			conf.Certificates = []tls.Certificate{creds.cert}
		default: // with no certificate and a protocol that nobody offers, TLS sends only an alert
			conf.NextProtos = []string{alpnSecretPrefix}
			mismatch = a.mismatchWithOffer(offered)
		}
		return conf, nil
	}})
	switch err := conn.HandshakeContext(ctx); {
	case err == nil:
		return conn, nil
	case mismatch != 0:
		return nil, mismatch
	case MayLackTLS(classifyTLSError(err)): // the dialer does use TLS. It has given up, perhaps while this process was frozen
		return nil, err
	default:
		return nil, classifyTLSError(err)
	}
}

// refusePlaintext tells a plaintext dialer which option it lacks.
func (t *Transport) refusePlaintext(raw net.Conn) error {
	mismatch := t.cfg.Auth.mismatchWithPlaintext()
	rejection := &Rejection{Code: CodeBadCertificate, Text: dialerLacksSecret}
	if mismatch == TLSOnlyHere {
		rejection = &Rejection{Code: CodeBadCertificate, By: t.cfg.Self.Replica, Text: dialerLacksTLS}
	}
	t.sendRejection(raw, &hello{}, rejection)
	return mismatch
}

// refuseTLS answers a TLS dialer in plaintext, which tells it that this process has no credentials. It first reads the
// dialer's offer, to report what the dialer has.
func (t *Transport) refuseTLS(ctx context.Context, raw net.Conn) error {
	var offered []string
	reader := tls.Server(mutedConn{raw}, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		offered = hello.SupportedProtos
		return nil, errTLSAuth
	}})
	_ = reader.HandshakeContext(ctx) // it always fails
	t.sendRejection(raw, &hello{}, &Rejection{Code: CodeBadCertificate, By: t.cfg.Self.Replica, Text: dialerUsesTLS})
	if slices.Contains(offered, alpnOrPlaintext) {
		return errWillUsePlaintext
	}
	return cmp.Or(t.cfg.Auth.mismatchWithOffer(offered), TLSOnlyThere)
}

// A peekedConn returns bytes that were already read from its connection, and then the rest.
type peekedConn struct {
	net.Conn
	peeked []byte
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// A mutedConn discards what is written to it.
type mutedConn struct{ net.Conn }

func (mutedConn) Write(b []byte) (int, error) { return len(b), nil }

// classifyTLSError wraps handshake failures that need an operator's attention in errTLSAuth, to distinguish them from
// dropped connections. A timeout says nothing about credentials: a process with other credentials, or with none, responds
// or closes the connection.
func classifyTLSError(err error) error {
	switch {
	case errors.Is(wrapRemoteAlert(err), errTLSAuth):
		return wrapRemoteAlert(err)
	case isTimeout(err), errors.Is(err, context.Canceled):
		return wrapTimeout(err)
	case errors.As(err, new(net.Error)), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: %w", errPeerMayLackTLS, err)
	}
	return fmt.Errorf("%w: %w", errTLSAuth, err)
}

// wrapRemoteAlert wraps a TLS alert from the peer in errTLSAuth, and returns other errors unchanged.
func wrapRemoteAlert(err error) error {
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "remote error" {
		return fmt.Errorf("%w: %w: %w", errTLSAuth, errRemoteAlert, op.Err)
	}
	return err
}
