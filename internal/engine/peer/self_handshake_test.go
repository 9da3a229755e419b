package peer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A policy needs its own build of the standard library, so the certificate forbids the algorithm instead.
func TestASecretWithoutEd25519NamesTheCause(t *testing.T) {
	s := secretsNamed(t, "a")[0]
	s.cert.SupportedSignatureAlgorithms = []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256}
	err := s.checkUsable()
	require.ErrorContains(t, err, "a secret needs TLS 1.3 with Ed25519")
	require.ErrorContains(t, err, "signature algorithms")
	require.NotContains(t, err.Error(), alpnSecretPrefix)
}

// The dialer sends its alert while the other end still writes.
func TestHandshakeWithSelfEndsIfTheDialerRefuses(t *testing.T) {
	s := secretsNamed(t, "a")[0]
	s.key = secretsNamed(t, "b")[0].key
	require.ErrorContains(t, s.checkUsable(), "does not have its key")
}

// X.509 accepts the curve P-224, and TLS does not.
func TestACertificateThatTLSCannotUseIsRefused(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P224(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"app-peers"}, NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	write := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		require.NoError(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}

	_, err = LoadSharedCertificates(TLSFiles{Cert: write("CERTIFICATE", cert), Key: write("PRIVATE KEY", encodedKey), CA: write("CERTIFICATE", cert)})
	require.ErrorContains(t, err, "must allow its key")
	require.ErrorContains(t, err, "P-224")
}

// A process reads GODEBUG=fips140 only when it starts.
func TestPeersConnectInFIPSMode(t *testing.T) {
	testenv.SkipSlow(t)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestWhoConnects$", "-test.v")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=on")
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.Contains(t, string(output), "--- PASS: TestWhoConnects ")
}
