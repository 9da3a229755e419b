//go:build unix

package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestSavedBackupIsPrivate(t *testing.T) {
	testenv.ClearUmask(t)
	inBubble(t, func(t *testing.T) {
		n, _ := lone(t)
		dir := testenv.SharedDir(t)
		file := filepath.Join(dir, "backup")
		require.NoError(t, os.WriteFile(file, nil, 0o666))
		_, err := saveBackup(file, func(w io.Writer) error { return n.Admin().Backup(soon(t), w) })
		require.NoError(t, err)
		testenv.RequirePrivateEntries(t, dir)
	})
}
