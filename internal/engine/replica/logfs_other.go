//go:build !windows

package replica

import "github.com/quorumlock/quorumlock/internal/engine/osdisk"

// logFS is the file system of the Raft log.
var logFS = osdisk.FS
