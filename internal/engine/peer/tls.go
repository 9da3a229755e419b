package peer

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// uriScheme is the scheme of the URIs with which a certificate names replicas: quorumlock://CLUSTER/ID.
const uriScheme = "quorumlock"

// verifyPeerCert checks that the peer's certificate on conn is valid for replica, if the ends use certificates.
func (t *Transport) verifyPeerCert(conn net.Conn, replica uint64) error {
	leaf := peerCertificate(conn)
	if leaf == nil {
		return nil
	}
	return t.verifyCertFor(leaf, replica)
}

// verifierFor returns verifyCertFor for one replica.
func (t *Transport) verifierFor(replica uint64) func(*x509.Certificate) error {
	return func(leaf *x509.Certificate) error { return t.verifyCertFor(leaf, replica) }
}

func (t *Transport) verifyCertFor(leaf *x509.Certificate, replica uint64) error {
	if c := t.cfg.Auth.Certificates; c.shared {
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
		return fmt.Errorf("the certificate is for %s, but an instance needs one for %s", certNames(leaf), printable.Escape(strings.Join(names, " or ")))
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
	return printable.Escape(s)
}

// IsRejected reports whether a dial failed because of how the process at the address responded, rather than because
// none was reachable.
func IsRejected(err error) bool {
	return errors.As(err, new(*Rejection)) || errors.Is(err, errTLSAuth) || errors.Is(err, errBadProtocol)
}

// isIdentityError reports whether err means that one side failed to prove its identity. Either its certificate was not
// accepted, or its hello shows a data directory that was wiped, or that is or may be an old copy.
func isIdentityError(err error) bool {
	r, isRejection := errors.AsType[*Rejection](err)
	isWrongDisk := isRejection && (r.Code == CodeWrongOrStaleDisk || r.Code == CodeUnverifiableDisk)
	return IsAuthError(err) || isWrongDisk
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
