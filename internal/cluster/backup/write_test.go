package backup

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

func TestSnapshotsAndBackupsKeepTheirLevel(t *testing.T) {
	for _, level := range []byte{3, 8, 10, 11} {
		m := machine.New(wire.Version)
		boot := wire.AppendEntryWithMinVersion(level, nil, &wire.Entry{Replica: 1, Epoch: 1, Commands: []wire.Command{{Op: wire.Boot}}})
		m.Apply([]raft.Entry{{Index: 1, Cmd: boot}})
		var snapshot, backup bytes.Buffer
		require.NoError(t, m.Snapshot()(&snapshot, nil))
		_, save := m.Capture()
		require.NoError(t, save(&backup, nil))
		require.Equal(t, level, snapshot.Bytes()[0], "a replica that loads the snapshot would get another level")
		require.Equal(t, snapshot.Bytes(), backup.Bytes())
	}
}
