package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// The checksums of these files cover the names and the order of their fields, so other releases reject any change.
const (
	goldenMarker = `{
  "format": 1,
  "state": "bootstrapped",
  "cluster": "c",
  "replica": 2,
  "hostname": "h",
  "home": "first",
  "path": "/d",
  "storage": "01000000000000000000000000000000",
  "epoch": 3,
  "life": 4,
  "joined": true,
  "removed": true,
  "founders": {
    "1": "a:1"
  },
  "backup": "b",
  "groups": 5,
  "executors": 6,
  "log_shards": 7,
  "sum": "20edabe4"
}
`
	goldenBootHistory = `{"format":1,"starts":[{"epoch":2,"life":3}],"shown":true,"from":4,"former":true,"sum":"8dc385d0"}
`
	goldenDiscovery = `{
  "format": 1,
  "cluster": "c",
  "address": "a:1",
  "storage": "01000000000000000000000000000000",
  "heard": true,
  "founding": "f",
  "founders": [
    {
      "address": "b:1",
      "storage": "02000000000000000000000000000000"
    }
  ],
  "kept": [
    "03000000000000000000000000000000"
  ],
  "replica": 4,
  "replaces": [
    5
  ],
  "used": true,
  "sum": "7843ddf3"
}
`
)

func requireFile(t *testing.T, name, want string) {
	t.Helper()
	got, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, want, string(got))
}

func TestMarkerGolden(t *testing.T) {
	d := &Dir{path: t.TempDir(), identity: manifestFile{
		Format: 1, State: stateBootstrapped, Cluster: "c", Replica: 2, Hostname: "h", OriginalHostname: "first", Path: "/d",
		DiskID: peer.DiskID{1}.String(), Epoch: 3, Incarnation: 4, Joined: true, Removed: true,
		InitialMembers: map[uint64]string{1: "a:1"}, Backup: "b", Groups: 5, ExecShards: 6, LogShards: 7,
	}}
	require.NoError(t, d.save())
	requireFile(t, d.file("quorumlock.json"), goldenMarker)

	got, err := decodeManifest([]byte(goldenMarker))
	require.NoError(t, err)
	require.Equal(t, d.identity, got)
}

func TestBootHistoryGolden(t *testing.T) {
	boots := []peer.Boot{{Epoch: 2, Incarnation: 3}}
	d := &Dir{path: t.TempDir(), bootHistory: peer.BootHistory{Boots: boots, CompleteFrom: 4, Legacy: true}}
	require.NoError(t, d.writeBootHistory(true))
	requireFile(t, d.file("lives.json"), goldenBootHistory)

	got, err := decodeBootHistory([]byte(goldenBootHistory))
	require.NoError(t, err)
	require.Equal(t, bootHistoryFile{Format: 1, Boots: boots, Published: true, CompleteFrom: 4, Legacy: true}, got)
}

func TestDiscoveryGolden(t *testing.T) {
	want := DiscoveryState{
		Format: 1, Cluster: "c", Address: "a:1", DiskID: peer.DiskID{1}, ClusterMayExist: true, BootstrapID: "f",
		InitialMembers: []InitialMember{{Address: "b:1", DiskID: peer.DiskID{2}}}, CommonDiskIDs: []peer.DiskID{{3}},
		Replica: 4, Replaces: []uint64{5}, ReplicaIDUsed: true,
	}
	d := &Dir{path: t.TempDir()}
	require.NoError(t, d.SetDiscovery(want))
	requireFile(t, d.file("discovery.json"), goldenDiscovery)

	got, err := decodeDiscovery([]byte(goldenDiscovery))
	require.NoError(t, err)
	require.Equal(t, want, got)
}

// A format that a release has written stays readable.
func TestDiscoveryFileVersion1(t *testing.T) {
	stored, err := os.ReadFile(filepath.Join("testdata", "discovery.v1.json"))
	require.NoError(t, err)
	f, err := decodeDiscovery(stored)
	require.NoError(t, err)
	require.Equal(t, []any{uint64(1), "a:1", 3, 3}, []any{f.Replica, f.Address, len(f.InitialMembers), len(f.CommonDiskIDs)})

	dir := t.TempDir()
	damaged := strings.Replace(string(stored), `"replica": 1`, `"replica": 2`, 1)
	require.NoError(t, os.WriteFile(filepath.Join(dir, discoveryName), []byte(damaged), 0o644))
	_, err = OpenUnused(Config{Dir: dir})
	require.ErrorIs(t, err, errs.ErrDirectory)
	require.ErrorContains(t, err, "its checksum is wrong")
	require.FileExists(t, filepath.Join(dir, discoveryName))
}
