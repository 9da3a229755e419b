//go:build !linux

package dir

// MountID returns "", since only Linux has mount IDs.
func MountID(string) string { return "" }
