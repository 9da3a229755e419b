package dir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// fakeSysfs returns a directory that looks like /sys with the given driver mounted on the device 8:1.
func fakeSysfs(t *testing.T, driver string) (sys, entry string) {
	sys = t.TempDir()
	entry = filepath.Join(sys, "fs", driver, "sda1")
	require.NoError(t, os.MkdirAll(entry, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(entry, "errors_count"), []byte("0\n"), 0o600))
	require.NoError(t, os.MkdirAll(filepath.Join(sys, "dev", "block"), 0o700))
	require.NoError(t, os.Symlink("../../devices/pci0000:00/block/sda/sda1", filepath.Join(sys, "dev", "block", "8:1")))
	return sys, entry
}

func TestMountIDChangesWithTheMount(t *testing.T) {
	for driver, magic := range map[string]uint32{"ext4": unix.EXT4_SUPER_MAGIC, "xfs": unix.XFS_SUPER_MAGIC} {
		sys, entry := fakeSysfs(t, driver)
		m := mount{kernel: "6.1.0-18-amd64", magic: magic, device: "8:1"}
		first := m.id(sys)
		require.NotEmpty(t, first, driver)
		require.Equal(t, first, m.id(sys), driver)

		require.NoError(t, os.Rename(entry, entry+".unmounted"))
		require.Empty(t, m.id(sys), driver)

		require.NoError(t, os.CopyFS(entry, os.DirFS(entry+".unmounted")))
		require.NotContains(t, []string{"", first}, m.id(sys), driver)
	}
}

func TestMountIDChangesWithAnErrorOfExt4(t *testing.T) {
	sys, entry := fakeSysfs(t, "ext4")
	m := mount{kernel: "5.10.0", magic: unix.EXT4_SUPER_MAGIC, device: "8:1"}
	first := m.id(sys)
	require.NoError(t, os.WriteFile(filepath.Join(entry, "errors_count"), []byte("1\n"), 0o600))
	require.NotContains(t, []string{"", first}, m.id(sys))

	require.NoError(t, os.Remove(filepath.Join(entry, "errors_count")))
	require.Empty(t, m.id(sys))
}

func TestNoMountID(t *testing.T) {
	sys, _ := fakeSysfs(t, "ext4")
	for name, m := range map[string]mount{
		"an overlay":              {"6.8.0", unix.OVERLAYFS_SUPER_MAGIC, "8:1"},
		"NFS":                     {"6.8.0", unix.NFS_SUPER_MAGIC, "8:1"},
		"FUSE":                    {"6.8.0", unix.FUSE_SUPER_MAGIC, "8:1"},
		"a device not in sysfs":   {"6.8.0", unix.EXT4_SUPER_MAGIC, "0:17"},
		"an old kernel":           {"5.4.0-150-generic", unix.EXT4_SUPER_MAGIC, "8:1"},
		"a kernel without number": {"unknown", unix.EXT4_SUPER_MAGIC, "8:1"},
	} {
		require.Empty(t, m.id(sys), name)
	}
	require.Empty(t, MountID(filepath.Join(sys, "missing")))
}
