//go:build !unix

package dir

import (
	"io/fs"
	"os"
	"time"
)

// isOwn reports true, since each user has a separate temporary directory.
func isOwn(fs.FileInfo) bool { return true }

// lstat returns zeros, since a copy cannot be told from its original.
func lstat(string) (inode uint64, changed time.Time) { return 0, time.Time{} }

func createEmpty(path string) error { return os.WriteFile(path, nil, 0o600) }
