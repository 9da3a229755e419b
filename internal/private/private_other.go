//go:build !unix

package private

// CheckPath returns nil.
func CheckPath(string) error { return nil }

// Restrict does nothing.
func Restrict(string) {}

// RestrictIfDedicated does nothing.
func RestrictIfDedicated(string, func(name string) bool) {}
