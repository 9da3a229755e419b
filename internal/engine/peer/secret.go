package peer

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
)

// The labels and sizes of the derivations are part of the protocol. A release that changed them could not connect to
// earlier ones.
const (
	secretKeyLabel = "quorumlock peer key 1"
	secretIDLabel  = "quorumlock peer id 1"
	secretIDLen    = 8
)

// A Secret holds the TLS credentials that all processes derive from one shared secret. It does not keep the secret.
// See docs/design/network.md.
type Secret struct {
	protocol string // the ALPN protocol that selects this secret
	key      ed25519.PublicKey
	cert     tls.Certificate // self-signed, and only a container for the key
	issuer   *x509.CertPool  // tells a dialer which of its certificates to present
}

// DeriveSecret derives the credentials for a secret. It fails if this program cannot use them.
func DeriveSecret(secret string) (Secret, error) {
	seed, seedErr := hkdf.Key(sha256.New, []byte(secret), nil /* salt */, secretKeyLabel, ed25519.SeedSize)
	id, idErr := hkdf.Key(sha256.New, []byte(secret), nil /* salt */, secretIDLabel, secretIDLen)
	if err := errors.Join(seedErr, idErr); err != nil {
		return Secret{}, err
	}
	private := ed25519.NewKeyFromSeed(seed)
	s := Secret{
		protocol: alpnSecretPrefix + hex.EncodeToString(id),
		key:      private.Public().(ed25519.PublicKey),
		issuer:   x509.NewCertPool(),
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: s.protocol}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, s.key, private)
	if err != nil {
		return Secret{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return Secret{}, err
	}
	s.cert = tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
	s.issuer.AddCert(leaf)
	return s, s.checkUsable()
}

// checkUsable returns an error if no peer could connect with the secret.
func (s *Secret) checkUsable() error {
	if err := (Auth{Secrets: []Secret{*s}}).handshakeWithSelf(); err != nil {
		return fmt.Errorf("a secret needs TLS 1.3 with Ed25519, which this program's cryptographic policy does not allow. "+
			"Use Options.TLS with ECDSA or RSA certificates instead. A handshake with itself has failed: %w", err)
	}
	return nil
}

// verify checks that the peer presents the key of this secret. TLS then makes the peer sign the handshake with that
// key. Nothing else in the certificate counts, so no clock is involved.
func (s *Secret) verify(chain []*x509.Certificate) error {
	if len(chain) == 0 || !s.key.Equal(chain[0].PublicKey) {
		return errors.New("the other side names one of the secrets, but does not have its key")
	}
	return nil
}
