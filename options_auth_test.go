package quorumlock

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestBadSecretsAreRefused(t *testing.T) {
	good := strings.Repeat("g", 32)
	for _, c := range []struct {
		secrets []string
		want    string
	}{
		{[]string{""}, "Secrets[0] is empty. Make a secret with `openssl rand -base64 32`"},
		{[]string{good, good[:31]}, "Secrets[1] has 31 characters"},
		{slices.Repeat([]string{good}, 9), "Secrets has 9 secrets: the limit is 8"},
	} {
		o := Dev()
		o.Secrets = c.secrets
		_, err := Open(o)
		require.ErrorIs(t, err, ErrOptions)
		require.ErrorContains(t, err, c.want)
		require.NotContains(t, err.Error(), good[:8])
	}
}

// tests/manifesttest runs the page's commands for Kubernetes.
func TestCommandsOfTheSecurityPage(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil && os.Getenv("QUORUMLOCK_TEST_SERVERS") == "" {
		t.Skip("openssl is not installed")
	}
	testenv.SkipRealTime(t)
	page, err := os.ReadFile("docs/SECURITY.md")
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)```sh\n(openssl .*?)```").FindAllStringSubmatch(string(page), -1)
	require.Len(t, blocks, 2)
	dir := t.TempDir()
	run := func(script string) string {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		out, err := cmd.Output()
		require.NoError(t, err, script)
		return string(out)
	}
	files := &TLSFiles{Cert: filepath.Join(dir, "tls.crt"), Key: filepath.Join(dir, "tls.key"), CA: filepath.Join(dir, "ca.crt")}

	instance := Options{Discover: func(context.Context) ([]string, error) { return nil, nil }, Secrets: []string{run(blocks[0][1])}, TLS: files}
	run(blocks[1][1])
	run("openssl verify -x509_strict -CAfile ca.crt ca.crt tls.crt") // as Python 3.13 verifies
	completed, err := instance.complete()
	require.NoError(t, err)
	require.Len(t, completed.auth.Secrets, 1)

	// Two replicas connect with the certificate for their host.
	run(strings.Replace(blocks[1][1], "DNS:app-peers", "IP:127.0.0.1", 1))
	addresses := testenv.FreeAddresses(t, 2)
	members := map[uint64]string{1: addresses[0], 2: addresses[1]}
	var nodes []*Node
	for id, address := range members {
		n, err := Open(Options{ReplicaID: id, Address: address, Members: members, Dir: t.TempDir(), TLS: files})
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
		nodes = append(nodes, n)
	}
	require.NoError(t, nodes[0].Ready(testenv.Within(t, testenv.Patience)))
	require.Equal(t, "certificate", nodes[0].Status().PeerAuthentication)
}

func TestPrintedOptionsHideTheSecrets(t *testing.T) {
	const secret = "Zm9yIHRlc3RzIG9ubHk6IHRoZSBmaXJzdCBzZWNyZXQ="
	o := Options{Cluster: "billing", Secrets: []string{secret, secret}}
	require.Contains(t, fmt.Sprintf("%+v", o), "Secrets:[*** ***] TLS:<nil> AllowPlaintext:false Cluster:billing")
	require.Regexp(t, `^quorumlock\.Options\{`, fmt.Sprintf("%#v", o))

	var printed bytes.Buffer
	for _, value := range []any{o, &o, []Options{o}, struct{ Locks Options }{o}} {
		for _, format := range []string{"%v", "%+v", "%#v", "%s", "%q", "%d"} {
			fmt.Fprintf(&printed, format, value)
		}
		slog.New(slog.NewTextHandler(&printed, nil)).Info("starting", "options", value)
		slog.New(slog.NewJSONHandler(&printed, nil)).Info("starting", "options", value)
	}
	require.NotContains(t, printed.String(), secret)
	require.Equal(t, []string{secret, secret}, o.Secrets)
}

func TestPeerPortNeedsCredentialsBeyondLoopback(t *testing.T) {
	discover := func(context.Context) ([]string, error) { return nil, nil }
	for want, o := range map[string]Options{
		`Address "192.0.2.1:7000"`:  {Discover: discover, Address: "192.0.2.1:7000"},
		`Address "192.0.2.2:7000"`:  {Discover: discover, Address: "192.0.2.2:7000", Listen: "127.0.0.1:7000"},
		`Address "app-1:7000"`:      {Peers: []string{"app-1:7000"}, Address: "app-1:7000"},
		`Listen ":7000"`:            {Discover: discover, Listen: ":7000"},
		`Listen "[::]:7000"`:        {Peers: []string{"localhost:7000"}, Address: "localhost:7000", Listen: "[::]:7000"},
		`Listen "0.0.0.0:7000"`:     {ReplicaID: 1, Join: true, Address: "127.0.0.1:7000", Listen: "0.0.0.0:7000"},
		`in Peers, "app-2:7000"`:    {Peers: []string{"localhost:7000", "app-2:7000"}, Address: "localhost:7000"},
		`in Members, "app-2:7000"`:  {ReplicaID: 1, Members: map[uint64]string{1: "localhost:7000", 2: "app-2:7000"}, Address: "localhost:7000"},
		`in Contacts, "app-2:7000"`: {ReplicaID: 1, Join: true, Contacts: map[uint64]string{2: "app-2:7000"}, Address: "localhost:7000"},
	} {
		o.Dir = t.TempDir()
		_, err := o.complete()
		require.ErrorIs(t, err, ErrOptions)
		require.ErrorContains(t, err, want+" is not a loopback address")
		require.ErrorContains(t, err, "Options.Secrets")

		withSecret, plaintext := o, o
		withSecret.Secrets, plaintext.AllowPlaintext = []string{strings.Repeat("s", 32)}, true
		_, err = withSecret.complete()
		require.NoError(t, err, want)
		completed, err := plaintext.complete()
		require.NoError(t, err, want)
		require.Zero(t, completed.auth, "to its peers, the process looks like any other without credentials")
	}
	for _, address := range []string{"127.0.0.1:7000", "127.0.0.2:7000", "LOCALHOST:7000", "[::1]:7000", "[::ffff:127.0.0.1]:7000"} {
		_, err := Options{Discover: discover, Address: address}.complete()
		require.NoError(t, err, address)
	}
}
