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
		secrets        []string
		allowPlaintext bool
		want           string
	}{
		{[]string{""}, false, "Secrets[0] is empty. Make a secret with `openssl rand -base64 32`"},
		{[]string{good, good[:31]}, false, "Secrets[1] has 31 characters"},
		{slices.Repeat([]string{good}, 9), false, "Secrets has 9 secrets: the limit is 8"},
		{nil, true, "AllowPlaintext is set without Secrets or TLS"},
	} {
		o := Dev()
		o.Secrets, o.AllowPlaintext = c.secrets, c.allowPlaintext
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
