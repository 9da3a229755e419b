package discovery

import "os"

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// NameAt returns how messages name an instance without Options.Host.
func NameAt(address string) string {
	host, _ := os.Hostname()
	return Label{Host: host}.At(address)
}
