package status

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

func TestNamesAreBounded(t *testing.T) {
	names := NewNames()
	const last = 2 * maxNamedReplicas
	for id := uint64(2); id <= last; id++ {
		names.Learn(&report.Report{
			Address: addr(3), // with no label
			Cluster: &report.Cluster{Members: []report.Member{{ID: 1, Address: addr(1)}, {ID: id, Address: addr(2)}}},
			Labels:  map[uint64]report.Label{1: {Host: "a\nb"}, id: {Host: strings.Repeat("x", 1000)}},
		}, nil, "")
	}
	require.Len(t, names.byReplica, maxNamedReplicas)
	require.Equal(t, `a\nb (`+addr(1)+")", names.OfReplica(1))
	require.Empty(t, names.OfReplica(2))
	require.Len(t, names.byReplica[last].Host, 255)
	require.Equal(t, addr(3), names.Of(addr(3)))
	names.Prune(viewOf(addrs(1)).State)
	require.Equal(t, map[string]report.Label{addr(1): {Host: "a\nb"}}, names.byAddress)
}
