package replica

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

var threeAddresses = []string{"a:1", "b:1", "c:1"}

// offlineNewcomer has the first of threeAddresses. The test gives it the answers of the others.
func offlineNewcomer(t *testing.T, dir string) *Newcomer {
	cfg := Config{Cluster: "c", Address: threeAddresses[0], Peers: threeAddresses, Dir: dir, Groups: 1, Logger: slog.New(slog.DiscardHandler)}
	d, err := claim(cfg, (*directory).checkUnused)
	require.NoError(t, err)
	t.Cleanup(d.release)
	require.NoError(t, d.beginDiscovery(cfg))
	return &Newcomer{cfg: cfg, dir: d}
}

// round has the two others answer as empty directories with these storages, which have confirmed a founding. They have
// seen what the newcomer saw in the round before.
func (n *Newcomer) round(t *testing.T, b, c byte, confirmed string) {
	var answers []answer
	for i, storage := range []byte{b, c} {
		answers = append(answers, answer{address: threeAddresses[i+1],
			Standing: peer.Standing{Storage: peer.Storage{storage}, Groups: 1, Peers: threeAddresses, Confirmed: confirmed, Seen: n.seen}})
	}
	_, err := n.advance(t.Context(), answers)
	require.NoError(t, err)
}

func TestNewcomerFoundsOnceAllHaveConfirmed(t *testing.T) {
	dir := t.TempDir()
	n := offlineNewcomer(t, dir)
	n.round(t, 1, 2, "")
	n.round(t, 1, 2, "")
	require.Zero(t, n.dir.discovery.Replica)
	stale := n.standing(peer.Query{}).Confirmed

	n.dir.release()
	n = offlineNewcomer(t, dir)
	require.Equal(t, stale, n.standing(peer.Query{}).Confirmed, "a restart keeps the promise")
	n.round(t, 1, 3, stale) // a disk was lost meanwhile
	require.Equal(t, stale, n.standing(peer.Query{}).Confirmed, "another may still found that")
	n.round(t, 1, 3, stale)
	n.round(t, 1, 3, stale)
	require.Zero(t, n.dir.discovery.Replica)
	n.round(t, 1, 3, n.standing(peer.Query{}).Confirmed)
	require.Equal(t, uint64(1), n.dir.discovery.Replica)
}

// The other two may have formed a cluster before they lost their disks, one after the other. bootstrap.pml has this trace.
func TestNewcomerKeepsAMajorityOfAllItConfirmed(t *testing.T) {
	n := offlineNewcomer(t, t.TempDir())
	n.round(t, 1, 2, "")
	n.round(t, 1, 3, "")
	n.round(t, 1, 3, "")
	confirmed := n.standing(peer.Query{}).Confirmed
	n.round(t, 4, 3, "")
	n.round(t, 4, 3, "")
	s := n.standing(peer.Query{})
	require.True(t, s.Heard)
	require.Equal(t, confirmed, s.Confirmed)
}

// A format that a release has written stays readable.
func TestDiscoveryFileVersion1(t *testing.T) {
	stored, err := os.ReadFile(filepath.Join("testdata", "discovery.v1.json"))
	require.NoError(t, err)
	f, err := decodeDiscovery(stored)
	require.NoError(t, err)
	require.Equal(t, []any{uint64(1), "a:1", 3, 3}, []any{f.Replica, f.Address, len(f.Founders), len(f.Kept)})

	dir := t.TempDir()
	damaged := strings.Replace(string(stored), `"replica": 1`, `"replica": 2`, 1)
	require.NoError(t, os.WriteFile(filepath.Join(dir, discoveryName), []byte(damaged), 0o644))
	_, err = NewNewcomer(Config{Dir: dir})
	require.ErrorIs(t, err, ErrDirectory)
	require.ErrorContains(t, err, "its checksum is wrong")
	require.FileExists(t, filepath.Join(dir, discoveryName))
}

func TestCommandsQuoteTheirArguments(t *testing.T) {
	require.Equal(t, "`quorumlock members replace -reason lost-disk 2 6 '[::1]:7000'`", ReplaceCommand(2, 6, "[::1]:7000"))
	require.Equal(t, "`quorumlock backup -dir '/a b/it'\\''s;$x' quorumlock.backup`", BackupCommand("/a b/it's;$x"))
}
