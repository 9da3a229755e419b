//go:build !unix

package discovery

import "io/fs"

// isOwn reports true, since each user has a separate temporary directory.
func isOwn(fs.FileInfo) bool { return true }

// fileVersion returns "", since a copy cannot be told from its original.
func fileVersion(string) string { return "" }
