package datadir

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

func encodeMarker(m manifestFile) ([]byte, error) { return encodeChecksummed(&m, indentedJSON) }

// A marker is refused, or it is read the same after it was written again. Each input is also tried with a correct checksum.
func FuzzMarker(f *testing.F) {
	for _, digits := range []int{32, 0, 31, 34} {
		raw, err := encodeMarker(manifestFile{Format: manifestFormat, State: stateBootstrapped, Cluster: "c", Replica: 1, Epoch: 2, Groups: 3,
			DiskID: strings.Repeat("a", digits), InitialMembers: map[uint64]string{1: "a:1"}})
		require.NoError(f, err)
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		_, _ = decodeManifest(raw)
		var m manifestFile
		if json.Unmarshal(raw, &m) != nil {
			return
		}
		sealed, err := encodeMarker(m)
		require.NoError(t, err)
		if m, err = decodeManifest(sealed); err != nil {
			return
		}
		require.NotZero(t, m.diskID())
		again, err := encodeMarker(m)
		require.NoError(t, err)
		require.Equal(t, sealed, again)
	})
}

// A list of starts is refused, or the next start can be added to it. Each input is also tried with a correct checksum.
func FuzzStarts(f *testing.F) {
	f.Add([]byte(`{"format":1,"starts":[]}`))
	seed, err := json.Marshal(bootHistoryFile{Format: bootHistoryFormat, Boots: []peer.Boot{{Epoch: 1, Incarnation: 5}, {Epoch: 2, Incarnation: 6}}, CompleteFrom: 1})
	require.NoError(f, err)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, raw []byte) {
		_, _ = decodeBootHistory(raw)
		var file bootHistoryFile
		if json.Unmarshal(raw, &file) != nil {
			return
		}
		file.Sum = checksum(&file)
		sealed, err := json.Marshal(file)
		require.NoError(t, err)
		if file, err = decodeBootHistory(sealed); err != nil {
			return
		}
		start := peer.Boot{Epoch: file.Boots[len(file.Boots)-1].Epoch + 1, Incarnation: 7}
		next := peer.BootHistory{Boots: file.Boots, CompleteFrom: file.CompleteFrom, Legacy: file.Legacy}.Next(start)
		require.Equal(t, start, next.Boots[len(next.Boots)-1])
	})
}
