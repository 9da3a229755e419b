package discovery

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

func TestNamesAreBounded(t *testing.T) {
	in := &Instance{names: newHostnames(), state: &state.State{List: listOf(1, 1)}}
	const last = 2 * maxNamedReplicas
	for id := uint64(2); id <= last; id++ {
		in.names.learn(&report.Report{
			Address: addr(3), // with no label, as from release 6691710f
			Cluster: &report.Cluster{Members: []report.Member{{ID: 1, Address: addr(1)}, {ID: id, Address: addr(2)}}},
			Labels:  map[uint64]report.Label{1: {Host: "a\nb"}, id: {Host: strings.Repeat("x", 1000)}},
		}, nil, "")
	}
	require.Len(t, in.names.byReplica, maxNamedReplicas)
	require.Equal(t, `a\nb (`+addr(1)+")", in.NameOfReplica(1))
	require.Empty(t, in.NameOfReplica(2))
	require.Len(t, in.names.byReplica[last].Host, 255)
	require.Equal(t, addr(3), in.nameOf(addr(3)))
	in.refreshNamesLocked()
	require.Equal(t, map[string]report.Label{addr(1): {Host: "a\nb"}}, in.names.byAddress)
}
