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

func TestStatusCountsTheSecrets(t *testing.T) {
	at := func(url string, count int) replicaStatus {
		return replicaStatus{URL: url, Cluster: &api.Cluster{Health: "ok", PeerAuthentication: "secret", SecretCount: count}}
	}
	client := replicaStatus{URL: "client", Cluster: &api.Cluster{Health: "ok", Client: true}}
	require.Contains(t, formatStatus([]replicaStatus{at("a", 2), at("b", 2), client}), "\n\nsecrets: 2\n\npeer authentication: secret")
	require.Contains(t, formatStatus([]replicaStatus{at("a", 2), at("b", 1), at("c", 2), at("old", 0), {URL: "down"}}),
		"secrets: none or unknown, at down old\nsecrets: 1, at b\nsecrets: 2, at a c\n")
	require.NotContains(t, formatStatus([]replicaStatus{at("old", 0)}), "secrets:")

	instance := at("service", 2) // its own count takes precedence over the table
	instance.InstanceName = "app-1"
	instance.Instances = []api.Member{{InstanceName: "app-1"}, {InstanceName: "app-2", SecretCount: 1}, {InstanceName: "app-3"}}
	require.Contains(t, formatStatus([]replicaStatus{instance}), "secrets: none or unknown, at app-3\nsecrets: 1, at app-2\nsecrets: 2, at app-1\n")
}
