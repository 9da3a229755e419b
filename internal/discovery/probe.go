package discovery

import (
	"os"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// NameAt returns how messages name an instance without Options.Host.
func NameAt(address string) string {
	host, _ := os.Hostname()
	return report.Label{Host: host}.At(address)
}
