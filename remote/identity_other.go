//go:build !unix || aix || solaris

package remote

import "os"

// lockFile is a no-op on platforms without flock. If two processes use the same identity file, the cluster closes the
// first client when the second one connects.
func lockFile(*os.File) error { return nil }
