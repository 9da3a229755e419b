package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A start that no peer can have seen leaves no trace in the list, and one that a peer may
// have seen does.
func TestMarkerLives(t *testing.T) {
	o := markerOptions(t.TempDir())
	begin := func(show bool) peer.BootHistory {
		d, err := Open(o)
		require.NoError(t, err)
		defer d.Release()
		_, err = d.Boot()
		require.NoError(t, err)
		require.NoError(t, d.MarkBootstrapped())
		require.Equal(t, peer.Boot{Epoch: d.identity.Epoch, Incarnation: d.identity.Incarnation}, d.bootHistory.Boots[len(d.bootHistory.Boots)-1])
		if show {
			require.NoError(t, d.MarkBootPublished(t.Context()))
			require.NoError(t, d.MarkBootPublished(t.Context()))
		}
		return d.bootHistory
	}
	epochs := func(l peer.BootHistory) (all []uint64) {
		for _, s := range l.Boots {
			all = append(all, s.Epoch)
		}
		return all
	}
	require.Equal(t, []uint64{1}, epochs(begin(true)))
	second := begin(false)
	require.Equal(t, []uint64{1, 2}, epochs(second))
	for range 5 {
		begin(false)
	}
	eighth := begin(true)
	require.Equal(t, []uint64{1, 8}, epochs(eighth))
	require.Equal(t, second.Boots[0], eighth.Boots[0])
	require.False(t, eighth.Legacy)

	// Cut short between the list and the marker.
	name := filepath.Join(o.Dir, manifestName)
	raw, err := os.ReadFile(name)
	require.NoError(t, err)
	begin(false)
	require.NoError(t, os.WriteFile(name, raw, 0o600))
	again := begin(true)
	require.Equal(t, []uint64{1, 8, 9}, epochs(again))

	// A version that does not know of the list was run in between.
	raw, err = os.ReadFile(name)
	require.NoError(t, err)
	m, err := decodeManifest(raw)
	require.NoError(t, err)
	m.Epoch, m.Incarnation = m.Epoch+3, 77
	raw, err = encodeMarker(m)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, raw, 0o600))
	upgraded := begin(true)
	require.Equal(t, []uint64{12, 13}, epochs(upgraded))
	require.Equal(t, peer.Boot{Epoch: 12, Incarnation: 77}, upgraded.Boots[0])
	require.True(t, upgraded.Legacy)
	require.EqualValues(t, 12, upgraded.CompleteFrom)
	require.Equal(t, []uint64{12, 13, 14}, epochs(begin(true)))

	for what, content := range map[string]string{"cut short": "{", "another format": `{"format":2}`, "another sum": `{"format":1,"starts":[{"epoch":1,"life":1}],"sum":"00000000"}`} {
		require.NoError(t, os.WriteFile(filepath.Join(o.Dir, bootHistoryName), []byte(content), 0o600))
		d, err := Open(o)
		require.NoError(t, err, what)
		_, err = d.Boot()
		require.ErrorIs(t, err, errs.ErrDirectory, what)
		require.ErrorContains(t, err, bootHistoryName, what)
		d.Release()
	}
}
