package members

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// An address of one machine beside those of others is warned of, and all on one machine are
// right.
func TestLoopbackAmongOthers(t *testing.T) {
	for _, tt := range []struct {
		own, other string
		warns      bool
	}{
		{"127.0.0.1:1", "localhost:2", false},
		{"[::1]:1", "127.8.0.1:2", false},
		{"a:1", "10.0.0.1:2", false},
		{"LOCALHOST.:1", "a:2", true},
		{"a:1", "[::1]:2", true},
		{"a:1", "[::ffff:127.0.0.1]:2", true},
		{"a:1", "", false},
	} {
		m := &Monitor{Env: &proc.Env{Config: proc.Config{ReplicaID: 1}}, address: tt.own}
		risk := m.addressRisk(map[uint64]string{1: "elsewhere:1", 2: tt.other})
		require.Equal(t, tt.warns, risk != "", "%+v: %s", tt, risk)
	}
}

// A warning names the zone whose loss would take the majority: 2-2-1 is right.
//
// hazelcast/hazelcast#24912 reports that a cluster in Kubernetes is unreliable if a majority of its pods restart, as
// they would with their zone.
func TestZoneRisk(t *testing.T) {
	tests := map[string]string{ // the zones of replicas 1, 2, …
		"aabbc":   "",
		"abcde":   "",
		"-----":   "",
		"aa---":   "",
		"aaa--":   `zone "a" has 3 of 5 votes`,
		"aaabb":   `zone "a" has 3 of 5 votes`,
		"aaaaa":   `zone "a" has 5 of 5 votes`,
		"aabb":    `zone "a" has 2 of 4 votes`,
		"abb":     `zone "b" has 2 of 3 votes`,
		"abc":     "",
		"aa":      "",
		"a":       "",
		"aabbcc-": "",
	}
	for zones, want := range tests {
		voters, zoneOf := make(map[uint64]string), make(map[uint64]string)
		for i, zone := range zones {
			voters[uint64(i+1)], zoneOf[uint64(i+1)] = "", strings.Trim(string(zone), "-")
		}
		risk := zoneRisk(voters, zoneOf)
		if want == "" {
			require.Empty(t, risk, zones)
			continue
		}
		require.Contains(t, risk, want, zones)
	}
}
