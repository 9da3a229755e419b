package peer

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// Auth says how a process and its peers authenticate each other. Two processes connect if they share a secret, or if
// both have certificates that the other accepts. With the zero Auth, all connections are plaintext.
type Auth struct {
	Secrets      []Secret
	Certificates *Certificates // may be nil

	// AllowPlaintext lets a process with credentials also connect with peers that have none. A process without
	// credentials must not set it: it would announce that it prefers TLS, and peers with credentials would refuse it.
	AllowPlaintext bool
	// OnlyLoopback is set if the program has given no credentials, and has not allowed plaintext either.
	OnlyLoopback bool
}

// CheckAddress returns an error if the process lacks the credentials to be part of a cluster with this address.
func (a Auth) CheckAddress(address string) error {
	if !a.OnlyLoopback || hostport.IsLoopback(address) {
		return nil
	}
	return fmt.Errorf("%s is not a loopback address, so the peer port needs credentials. "+
		"Give every process the same secret from \"openssl rand -base64 32\" in Options.Secrets, or set Options.TLS. "+
		"If the cluster already runs without them, set Options.AllowPlaintext, which lets anyone who reaches the port take any lock. "+
		"app.FromEnv reads QUORUMLOCK_SECRET and QUORUMLOCK_ALLOW_PLAINTEXT. On a single machine, 127.0.0.1 needs none of this. "+
		"See https://github.com/quorumlock/quorumlock/blob/main/docs/SECURITY.md", hostport.Quote(address))
}

func (a Auth) usesTLS() bool { return len(a.Secrets) > 0 || a.Certificates != nil }

func (a Auth) acceptsPlaintext() bool { return !a.usesTLS() || a.AllowPlaintext }

// triesPlaintextAfter reports whether a dialer tries plaintext after TLS has failed with err. It does so only if the
// other end seems to have no credentials at all.
func (a Auth) triesPlaintextAfter(err error) bool {
	return a.AllowPlaintext && (errors.Is(err, a.mismatchWithPlaintext()) || MayLackTLS(err))
}

// errNeedlessPlaintext makes the dialer try again, with TLS.
var errNeedlessPlaintext = errors.New("peer: the dialer has fallen back to plaintext, although both ends have credentials")

// checkPlaintext refuses a plaintext connection from a peer that prefers TLS, if this process has credentials too. Such
// a dialer has mistaken a broken connection for a peer without TLS. It may have a different secret.
func (a Auth) checkPlaintext(conn net.Conn, peerPrefersTLS bool) error {
	if _, isSecured := conn.(*tls.Conn); !isSecured && peerPrefersTLS && a.usesTLS() {
		return errNeedlessPlaintext
	}
	return nil
}

// ModeOptional is the Mode with AllowPlaintext.
const ModeOptional = "optional"

// Mode returns the value of Status.PeerAuthentication.
func (a Auth) Mode() string {
	switch {
	case !a.usesTLS():
		return "none"
	case a.AllowPlaintext:
		return ModeOptional
	case a.Certificates == nil:
		return "secret"
	case len(a.Secrets) == 0:
		return "certificate"
	}
	return "secret or certificate"
}

// SecretCount returns the number of different secrets. A repeated secret must not look like a step of a rotation.
func (a Auth) SecretCount() int {
	protocols := make(map[string]bool)
	for _, s := range a.Secrets {
		protocols[s.protocol] = true
	}
	return len(protocols)
}

// AcceptsOneCredential reports whether the process accepts only plaintext, or only one secret. Certificates do not count,
// since two peers may have them from different authorities.
func (a Auth) AcceptsOneCredential() bool {
	return len(a.Secrets) <= 1 && a.Certificates == nil && !a.AllowPlaintext
}

// The ALPN protocols that a dialer offers tell the other end which credentials it has.
const (
	// alpnProtocol selects the certificates. It also prevents another service with a certificate for the same host from
	// being mistaken for a replica.
	alpnProtocol = "quorumlock-peer"
	// alpnSecretPrefix is followed by the ID of a secret.
	alpnSecretPrefix = "quorumlock-secret-"
	// alpnOrPlaintext is never selected. It says that the dialer will try plaintext next, so a refusal needs no warning.
	alpnOrPlaintext = "quorumlock-or-plaintext"
)

// offer returns the ALPN protocols of a dialer.
func (a Auth) offer() (protocols []string) {
	for _, s := range a.Secrets {
		protocols = append(protocols, s.protocol)
	}
	if a.Certificates != nil {
		protocols = append(protocols, alpnProtocol)
	}
	if a.AllowPlaintext {
		protocols = append(protocols, alpnOrPlaintext)
	}
	return protocols
}

func isSecretProtocol(protocol string) bool { return strings.HasPrefix(protocol, alpnSecretPrefix) }

// secretFor returns the first of the process's secrets that is among the protocols, or nil.
func (a Auth) secretFor(protocols ...string) *Secret {
	for i, s := range a.Secrets {
		if slices.Contains(protocols, s.protocol) {
			return &a.Secrets[i]
		}
	}
	return nil
}

// peerCertificate returns the certificate by which the peer on conn must be identified. It returns nil if the peer has
// proved that it knows a secret, or if conn is plaintext. Such a peer may be any replica.
func peerCertificate(conn net.Conn) *x509.Certificate {
	secured, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	state := secured.ConnectionState()
	if isSecretProtocol(state.NegotiatedProtocol) {
		return nil
	}
	return state.PeerCertificates[0]
}
