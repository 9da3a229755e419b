package testenv

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// MemoryDir is t.TempDir on tmpfs, if there is room. An fsync takes no simulated time, so a test in a bubble gains nothing by
// waiting for a disk.
func MemoryDir(t testing.TB) string {
	t.Helper()
	const tmpfs, room = "/dev/shm", 1 << 30
	var fs unix.Statfs_t
	if unix.Statfs(tmpfs, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < room {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(tmpfs, "quorumlock-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}
