package peer

import (
	"os"
	"syscall"
)

// OpenDir opens a directory so that it can be synced. Windows flushes only handles with write access.
func OpenDir(dir string) (*os.File, error) {
	return os.OpenFile(dir, os.O_WRONLY|syscall.FILE_FLAG_BACKUP_SEMANTICS, 0)
}
