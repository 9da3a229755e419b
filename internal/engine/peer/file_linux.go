package peer

import "golang.org/x/sys/unix"

// exchangeFiles atomically swaps the names of two files. It reports false if one is missing, or if the file system
// cannot do that.
//
// A rename over an existing file would make ext4 start the writeback of the new file (auto_da_alloc). The next
// replacement deletes that file, and would wait for the writeback.
func exchangeFiles(a, b string) bool {
	return unix.Renameat2(unix.AT_FDCWD, a, unix.AT_FDCWD, b, unix.RENAME_EXCHANGE) == nil
}
