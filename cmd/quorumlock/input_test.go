package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// opened returns the pages of a command line, without a request to any.
func opened(t *testing.T, args ...string) *dashboardClient {
	own, _ := newTool(commands[findCommand("status")], io.Discard, io.Discard)
	_, err := own.parseArgs(args)
	require.NoError(t, err)
	require.NoError(t, own.dashboardAPI.init(), "%q", args)
	return &own.dashboardAPI
}

func TestAddressesAsTyped(t *testing.T) {
	addresses := func(args ...string) (all []string) {
		for _, u := range opened(t, args...).endpoints {
			all = append(all, u.String())
		}
		return all
	}
	both := []string{"http://a:1/Locks/", "http://b:2/"}
	for _, typed := range []string{
		"a:1/Locks,b:2", "HTTP://A:1/Locks/ Http://B:2", " a:1/Locks , b:2 ,\r\n", "a:1/Locks\r\nb:2", `"a:1/Locks,b:2"`, `'a:1/Locks', 'b:2'`,
		`["a:1/Locks","b:2"]`, `["http:\/\/a:1\/Locks", "b:2"]`, "[http://a:1/Locks/ http://b:2]", `'[a:1/Locks, b:2]'`,
	} {
		t.Setenv(urlVar, "c:3")
		require.Equal(t, both, addresses("-url", typed), "%q", typed)
		t.Setenv(urlVar, typed)
		require.Equal(t, both, addresses(), "%q", typed)
		require.Equal(t, both, addresses("-url", ""), "%q", typed)
	}
	require.Equal(t, both, addresses("-url", "a:1/Locks", "-url", "b:2"))
	require.Equal(t, []string{"http://a/my%20locks/"}, addresses("-url", "http://a/my locks/"), "locks is no host")
	require.Equal(t, []string{"http://[::1]/"}, addresses("-url", "[::1]"), "these brackets make no list")
	for _, list := range []string{"[::1]:1,[::2]", "[[::1]:1 [::2]]"} {
		require.Equal(t, []string{"http://[::1]:1/", "http://[::2]/"}, addresses("-url", list))
	}

	t.Setenv(headerVar, "\"Authorization: Bearer x\"\r")
	require.Equal(t, http.Header{"Authorization": {"Bearer x"}}, opened(t).header)
}

func TestRepeatedFlags(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := serve(t, testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1))
		code, out, errs := tried(t, "-url", s.URL+"nothing/", "status", "-json", "-url", s.URL)
		require.NotZero(t, code, "the first is no dashboard")
		require.Empty(t, errs)
		var all []replicaStatus
		require.NoError(t, json.Unmarshal([]byte(out), &all))
		require.Len(t, all, 2)
		require.Contains(t, all[0].Error, "404")
		require.Equal(t, uint64(1), all[1].Replica)

		code, _, errs = tried(t, "locks", "-limit", "-1", "-url", s.URL, "-json", "prefix", "-json", "-limit", "2")
		require.Zero(t, code, "the last -limit counts")
		require.Empty(t, errs)
	})
}

// The files have byte-order marks, the address has no scheme, and the authority that counts is in the first -cacert.
func TestCertificatesAsWindowsSavesThem(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		ca, err := testca.New("authority")
		require.NoError(t, err)
		other, err := testca.New("other")
		require.NoError(t, err)
		cert, key, err := ca.Sign(testca.Hosts("127.0.0.1"))
		require.NoError(t, err)
		pair, err := tls.X509KeyPair(cert, key)
		require.NoError(t, err)
		server := newUnstartedServer(t, dashboard.New(testcluster.Locktest(t, locktest.Config{Replicas: 1}).Node(1), dashboard.Options{Authorize: allowAll}))
		server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: x509.NewCertPool(), ClientAuth: tls.RequireAndVerifyClientCert}
		server.TLS.ClientCAs.AppendCertsFromPEM(ca.PEM)
		server.StartTLS()
		file := func(parts ...[]byte) string {
			name, text := filepath.Join(t.TempDir(), "file.pem"), ""
			for _, pem := range parts {
				text += "\uFEFF" + strings.ReplaceAll(string(pem), "\n", "\r\n")
			}
			require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
			return name
		}
		code, _, errs := tried(t, "locks", "-url", server.Listener.Addr().String(),
			"-cacert", file(other.PEM, ca.PEM), "-cacert", file(other.PEM), "-cert", file(cert), "-key", file(key))
		require.Zero(t, code, errs)
	})
}
