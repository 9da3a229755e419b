//go:build !linux

package osdisk

import "github.com/lni/vfs"

// FS is the operating system's file system.
var FS = vfs.Default
