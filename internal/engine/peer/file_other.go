//go:build !linux

package peer

// exchangeFiles reports false, since only Linux has buffered directories.
func exchangeFiles(_, _ string) bool { return false }
