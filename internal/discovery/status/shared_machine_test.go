package status

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

func TestWhichVotersCountAsOnOneMachine(t *testing.T) {
	for _, c := range []struct {
		name      string
		addresses []string
		machine   string
		want      []uint64
	}{
		{"pods", addrs(3, 4, 5), "boot", []uint64{1, 2, 3}},
		{"no boot ID", addrs(3, 4, 5), "", nil},
		{"loopback", []string{"127.0.0.1:7001", "[::1]:7002", "127.0.0.2:7003"}, "boot", nil},
		{"localhost", []string{"localhost:7001", "localhost:7002", "localhost:7003"}, "boot", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := viewOf(addrs(1))
			placed := &report.Cluster{ID: "cluster"}
			for i, address := range c.addresses {
				placed.Members = append(placed.Members, report.Member{ID: uint64(i + 1), Address: address, Voting: true})
				v.State.PeerAt(address).Report = &report.Report{Address: address, Machine: c.machine}
			}
			v.State.Adopt(now, placed)
			require.Equal(t, c.want, v.findQuorumOnOneMachine())
		})
	}
}
