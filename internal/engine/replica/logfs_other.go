//go:build !windows

package replica

import "github.com/lni/vfs"

// logFS is the file system of the Raft log.
var logFS = vfs.Default
