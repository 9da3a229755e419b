package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestStatusSaysWhetherPeersAreAuthenticated(t *testing.T) {
	at := func(url, mode string) replicaStatus {
		return replicaStatus{URL: url, Cluster: &api.Cluster{Health: "ok", PeerAuthentication: mode}}
	}
	require.Contains(t, formatStatus([]replicaStatus{at("a", "secret"), at("b", "secret")}), "\n\npeer authentication: secret\n")
	require.Contains(t, formatStatus([]replicaStatus{at("a", "secret"), at("b", "none"), at("old", ""), {URL: "down"}}),
		"peer authentication: secret, at a\npeer authentication: none (anyone who reaches the peer port can take any lock), at b\n")
	require.NotContains(t, formatStatus([]replicaStatus{at("old", "")}), "authentication")
}
