//go:build !windows

package peer

import "os"

// OpenDir opens a directory so that it can be synced.
func OpenDir(dir string) (*os.File, error) { return os.Open(dir) }
