package testcluster

import (
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

// NewCA returns a new authority. It is valid around the present time, so call it in the bubble that uses it.
func NewCA(t testing.TB, name string) *testca.Authority {
	t.Helper()
	ca, err := testca.New(name)
	require.NoError(t, err)
	return ca
}

// WriteTLS has ca sign a certificate, and writes it into dir beside the trusted authorities.
func WriteTLS(t testing.TB, dir string, template *x509.Certificate, ca *testca.Authority, trusted ...*testca.Authority) *quorumlock.TLSFiles {
	t.Helper()
	cert, key, err := ca.Sign(template)
	require.NoError(t, err)
	var roots []byte
	for _, a := range trusted {
		roots = append(roots, a.PEM...)
	}
	require.NoError(t, testca.Write(dir, cert, key, roots))
	return &quorumlock.TLSFiles{Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key), CA: filepath.Join(dir, testca.CA)}
}

// TLSByHost gives a replica a certificate for the host of its address.
func TLSByHost(t testing.TB, ca *testca.Authority) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) {
		host, _, err := net.SplitHostPort(o.Address)
		require.NoError(t, err)
		o.TLS = WriteTLS(t, t.TempDir(), testca.Hosts(host), ca, ca)
	}
}

// TLSByID gives a replica a certificate for its ID.
func TLSByID(t testing.TB, ca *testca.Authority) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) {
		o.TLS = WriteTLS(t, t.TempDir(), testca.URI(testca.Hosts("any"), fmt.Sprint("quorumlock://quorumlock/", o.ReplicaID)), ca, ca)
	}
}
