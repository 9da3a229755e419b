package peer

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testca"
)

func renew(t *testing.T, root *testca.Authority, end time.Time) *testca.Authority {
	renewed, err := root.Until(end)
	require.NoError(t, err)
	return renewed
}

// Package testca makes each certificate valid from an hour before its creation until an hour after it.
func TestTheEarliestExpiryOfTheChainCounts(t *testing.T) {
	for _, first := range []string{"root", "intermediate", "leaf"} {
		t.Run(first, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				expired := newCA(t, "expired")
				time.Sleep(time.Hour)
				unused := newCA(t, "unused") // expires before the chain does
				time.Sleep(time.Minute)

				began := time.Now()
				root := newCA(t, "root")
				if first != "root" {
					root = renew(t, root, began.Add(24*time.Hour))
				}
				time.Sleep(time.Minute)
				intermediate, err := root.Below("intermediate")
				require.NoError(t, err)
				leaf, end, name := testca.Hosts("app-peers"), began.Add(time.Hour), `the certificate of the TLS authority "CN=root"`
				leaf.NotAfter = began.Add(48 * time.Hour)
				switch first {
				case "intermediate":
					end, name = began.Add(61*time.Minute), `the certificate of the TLS authority "CN=intermediate"`
				case "leaf":
					end, name = began.Add(30*time.Minute), "the TLS certificate of this replica"
					leaf.NotAfter = end
				}
				cert, key, err := intermediate.Sign(leaf)
				require.NoError(t, err)
				dir := t.TempDir()
				require.NoError(t, testca.Write(dir, slices.Concat(cert, intermediate.PEM), key, slices.Concat(expired.PEM, unused.PEM, root.PEM)))
				certs, err := LoadSharedCertificates(filesIn(dir))
				require.NoError(t, err)

				_, notAfter := certs.Validity()
				require.WithinDuration(t, end, notAfter, 0)
				logs, logger := newWarnings()
				certs.reload(logger)
				require.Empty(t, logs.String())
				require.Empty(t, certs.ExpiryProblem())

				time.Sleep(time.Until(end) - time.Minute)
				certs.reload(logger)
				require.Contains(t, logs.String(), "expires soon")
				require.Contains(t, certs.ExpiryProblem(), name+" expires at")
				time.Sleep(2 * time.Minute)
				require.Contains(t, certs.ExpiryProblem(), name+" expired at")
				certs.reload(logger)
				certs.reload(logger)
				require.Equal(t, 1, strings.Count(logs.String(), "has expired"))
			})
		})
	}
}

// A root that was issued again with the same key replaces the old one, even while both are in the bundle.
func TestARenewedRootEndsTheAlarm(t *testing.T) {
	old := newCA(t, "root")
	renewed := renew(t, old, time.Now().Add(24*time.Hour))
	leaf := testca.Hosts("app-peers")
	leaf.NotAfter = time.Now().Add(12 * time.Hour).Truncate(time.Second)
	dir := t.TempDir()
	put(t, dir, old, leaf, old, renewed)
	certs, err := LoadSharedCertificates(filesIn(dir))
	require.NoError(t, err)
	_, notAfter := certs.Validity()
	require.WithinDuration(t, leaf.NotAfter, notAfter, 0)
}
