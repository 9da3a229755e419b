package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// uriScheme is the scheme of the URIs with which a certificate names replicas: quorumlock://CLUSTER/ID.
const uriScheme = "quorumlock"

// alpnProtocol is the required ALPN protocol. It prevents another service with a certificate for the same host from
// being mistaken for a replica.
const alpnProtocol = "quorumlock-peer"

var (
	// errTLSAuth means that one side failed to authenticate to the other.
	errTLSAuth         = errors.New("peer: TLS authentication failed")
	errPeerRequiresTLS = fmt.Errorf("%w: the other side uses TLS, and this replica does not", errTLSAuth)
	errPeerLacksTLS    = fmt.Errorf("%w: the other side does not use TLS, and this replica does", errTLSAuth)
	errPeerMayLackTLS  = errors.New("TLS handshake failed, and the other side may not use TLS")
)

// maybeTLS performs the TLS handshake on a new connection, if TLS is configured. A dialer passes the expected replica
// ID as dialedID. The accepting side passes 0, and must call verifyPeerCert once the peer's hello (handshake message)
// has given its ID.
func (t *Transport) maybeTLS(ctx context.Context, raw net.Conn, dialedID uint64) (net.Conn, error) {
	if dialedID == 0 {
		return t.tlsHandshake(ctx, raw, nil)
	}
	return t.tlsHandshake(ctx, raw, func(leaf *x509.Certificate) error { return t.verifyCertFor(leaf, dialedID) })
}

// tlsHandshake implements maybeTLS. It acts as the client if verifyServer is set, and as the server otherwise.
func (t *Transport) tlsHandshake(ctx context.Context, raw net.Conn, verifyServer func(leaf *x509.Certificate) error) (net.Conn, error) {
	if t.cfg.TLS == nil {
		return raw, nil
	}
	creds := t.cfg.TLS.current.Load()
	use := x509.ExtKeyUsageClientAuth
	if verifyServer != nil {
		use = x509.ExtKeyUsageServerAuth
	}
	conf := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{creds.cert},
		NextProtos:                  []string{alpnProtocol},
		ClientAuth:                  tls.RequireAnyClientCert,
		InsecureSkipVerify:          true, // VerifyConnection checks the replica's identity instead of the host name
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if s.NegotiatedProtocol != alpnProtocol {
				return fmt.Errorf("the negotiated ALPN protocol is %q, not %q", s.NegotiatedProtocol, alpnProtocol)
			}
			if err := creds.verify(s.PeerCertificates, use); err != nil || verifyServer == nil {
				return err
			}
			return verifyServer(s.PeerCertificates[0])
		},
	}
	conn := tls.Server(raw, conf)
	if verifyServer != nil {
		conn = tls.Client(raw, conf)
	}
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, classifyTLSError(err)
	}
	return conn, nil
}

// verifyPeerCert checks that the peer's certificate on conn is valid for replica.
func (t *Transport) verifyPeerCert(conn net.Conn, replica uint64) error {
	if t.cfg.TLS == nil {
		return nil
	}
	return t.verifyCertFor(conn.(*tls.Conn).ConnectionState().PeerCertificates[0], replica)
}

func (t *Transport) verifyCertFor(leaf *x509.Certificate, replica uint64) error {
	if c := t.cfg.TLS; c.shared {
		return verifySharedName(c.current.Load().cert.Leaf, leaf)
	}
	return verifyCertIdentity(leaf, t.cfg.Self.Cluster, replica, t.cfg.ConfiguredAddresses(replica))
}

// verifyCertIdentity checks that leaf, whose chain is already verified, is valid for replica. A certificate with
// replica URIs is valid for exactly those replicas. Any other certificate must match the host of one of addrs, the
// locally configured addresses of replica. The address that the peer advertises is never used.
func verifyCertIdentity(leaf *x509.Certificate, cluster string, replica uint64, addrs []string) error {
	id, hasReplicaURI, otherReplica := strconv.FormatUint(replica, 10), false, uint64(0)
	for _, u := range leaf.URIs {
		if u.Scheme != uriScheme {
			continue
		}
		hasReplicaURI = true
		if u.Host != cluster {
			continue
		}
		if u.Path == "/"+id {
			return nil
		}
		otherReplica, _ = strconv.ParseUint(strings.TrimPrefix(u.Path, "/"), 10, 64)
	}
	var hosts []string
	for _, addr := range addrs {
		host := hostOf(addr)
		hosts = append(hosts, host)
		if !hasReplicaURI && leaf.VerifyHostname(host) == nil {
			return nil
		}
	}
	if replica == 0 {
		return fmt.Errorf("the certificate is for %s, but a process with an empty data directory has no replica id yet, and needs a certificate for %s without a %s URI",
			certNames(leaf), strings.Join(hosts, ", "), uriScheme)
	}
	wanted := fmt.Sprintf("%s://%s/%s", uriScheme, cluster, id)
	if len(hosts) > 0 && !hasReplicaURI {
		wanted = strings.Join(hosts, ", ") + " or " + wanted
	}
	err := fmt.Errorf("the certificate is for %s, but replica %s needs one for %s", certNames(leaf), id, wanted)
	if otherReplica != 0 {
		return &wrongReplicaError{err, otherReplica}
	}
	return err
}

// verifySharedName checks that leaf, whose chain is already verified, has a name in common with own. Identical instances
// have no addresses or IDs that a certificate could name, but other services may have certificates of the same authority.
func verifySharedName(own, leaf *x509.Certificate) error {
	if names := serviceNames(own); !slices.ContainsFunc(serviceNames(leaf), func(name string) bool { return slices.Contains(names, name) }) {
		return fmt.Errorf("the certificate is for %s, but an instance needs one for %s", certNames(leaf), Printable(strings.Join(names, " or ")))
	}
	return nil
}

// serviceNames returns the DNS names and URIs of a certificate. Certificates of unrelated services often name localhost,
// the same wildcard or the same IP address, so those count only if there is nothing else.
func serviceNames(leaf *x509.Certificate) []string {
	var names, weak []string
	for _, name := range leaf.DNSNames {
		if name = strings.ToLower(name); name == "localhost" || strings.HasPrefix(name, "localhost.") || strings.HasPrefix(name, "*.") {
			weak = append(weak, name)
		} else {
			names = append(names, name)
		}
	}
	for _, u := range leaf.URIs {
		names = append(names, u.String())
	}
	for _, ip := range leaf.IPAddresses {
		weak = append(weak, ip.String())
	}
	if len(names) == 0 {
		return weak
	}
	return names
}

// wrongReplicaError is the error for a certificate that belongs to another replica of the cluster.
type wrongReplicaError struct {
	error
	replica uint64
}

func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.WithZone("").String() // certificates do not contain IPv6 zones
	}
	return host
}

// certNames lists the subject alternative names of a certificate, truncated to fit in a log line.
func certNames(leaf *x509.Certificate) string {
	var names []string
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	for _, u := range leaf.URIs {
		names = append(names, u.String())
	}
	const maxLen = 300
	s := strings.Join(append(names, leaf.DNSNames...), ", ")
	if len(s) > maxLen {
		s = s[:maxLen] + "..."
	}
	if s == "" {
		return "no host and no replica"
	}
	return Printable(s)
}

// classifyTLSError wraps handshake failures that need an operator's attention in errTLSAuth, to distinguish them from
// dropped connections.
func classifyTLSError(err error) error {
	switch {
	case errors.As(err, new(tls.RecordHeaderError)):
		return fmt.Errorf("%w: %w", errPeerLacksTLS, err)
	case errors.Is(wrapRemoteAlert(err), errTLSAuth):
		return wrapRemoteAlert(err)
	case errors.As(err, new(net.Error)), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, context.Canceled):
		return fmt.Errorf("%w: %w", errPeerMayLackTLS, err)
	}
	return fmt.Errorf("%w: %w", errTLSAuth, err)
}

// wrapRemoteAlert wraps a TLS alert from the peer in errTLSAuth, and returns other errors unchanged.
func wrapRemoteAlert(err error) error {
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "remote error" {
		return fmt.Errorf("%w: the other side does not accept this replica's certificate or handshake, and its log says why: %w", errTLSAuth, op.Err)
	}
	return err
}

// IsRejected reports whether a dial failed because of how the process at the address responded, rather than because
// none was reachable.
func IsRejected(err error) bool {
	return errors.As(err, new(*Rejection)) || errors.Is(err, errTLSAuth) || errors.Is(err, errBadProtocol)
}

// isAuthFailure reports whether err means that one side failed to prove its identity. Either its certificate was not
// accepted, or its hello shows a data directory that was wiped, or that is or may be an old copy.
func isAuthFailure(err error) bool {
	var r *Rejection
	return errors.Is(err, errTLSAuth) || errors.As(err, &r) && (r.Code == CodeBadCertificate || r.Code == CodeWrongOrStaleDisk || r.Code == CodeUnverifiableDisk)
}

// isClusterMismatch reports whether err rejects a replica for its cluster, bootstrap configuration or protocol version.
// Such errors are worth logging, since they may be the operator's only clue: the rejected replica itself reports only
// that it is waiting for peers.
func isClusterMismatch(err error) bool {
	var r *Rejection
	return errors.As(err, &r) && (r.Code == CodeWrongCluster || r.Code == CodeProtocolMismatch || r.Code == CodeBootstrapMismatch || r.Code == CodeGroupCountMismatch)
}

// drainBeforeClose half-closes conn and discards its input, so that the peer can read the last response. Closing with
// unread input would send a reset, which can overtake the response. The deadline of conn and maxHandshakeFrame bound
// the wait.
func drainBeforeClose(conn net.Conn) {
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		_, _ = io.CopyN(io.Discard, conn, maxHandshakeFrame)
	}
}
