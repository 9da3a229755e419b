package osdisk

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDirectoryRenamesItsFiles(t *testing.T) {
	path := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(path, "old"), nil, 0o600))
	dir, err := FS.OpenDir(path)
	require.NoError(t, err)
	renamer := dir.(Renamer)

	require.NoError(t, renamer.Rename("old", "new"))
	names, err := FS.List(path)
	require.NoError(t, err)
	require.Equal(t, []string{"new"}, names)
	require.NoError(t, dir.Sync())

	err = renamer.Rename("old", "new")
	require.ErrorIs(t, err, fs.ErrNotExist, "the log then creates its watermark again")
	require.ErrorContains(t, err, path)

	require.NoError(t, dir.Close())
	require.Error(t, renamer.Rename("new", "old"))
}
