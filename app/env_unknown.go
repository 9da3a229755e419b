package app

import (
	"fmt"
	"log/slog"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/typed"
)

// variables are those that FromEnv reads.
var variables = []string{
	"ADDRESS", "CLUSTER", "DEV", "DIR", "HOST", "JOIN", "LISTEN", "MEMBERS", "OWNER", "PEERS", "RESTORE", "TLS_CA", "TLS_CERT", "TLS_KEY", "ZONE",
}

// readByOthers matches the variables that are not meant for FromEnv.
var readByOthers = regexp.MustCompile(`^(` +
	`URL|HEADER|TOKEN|NAME|` + // the command-line tool
	`(CRON|PAYOUTS|SINGLETON|TORTURE)_(MAIN|WORKER)|` + // the examples
	`TEST_.+|BENCH_.+|SEEDS?|SOAK|HISTORY|WITHOUT|HARMED` + // the tests
	`)$`)

// serviceLink matches the NAME=value that Kubernetes injects for a Service named quorumlock or quorumlock-something. The
// value tells its QUORUMLOCK_PORT from one that a user hopes will set the port.
var serviceLink = regexp.MustCompile(`^(\w+_)?(SERVICE_(HOST|PORT(_\w+)?)=|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=|PORT=(tcp|udp|sctp)://)`)

// warnOfUnknown logs the names in environ that look like ours and that nothing reads. It skips those that getenv does not
// have: the caller then takes its options from elsewhere.
func warnOfUnknown(environ []string, getenv func(string) string) {
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if runtime.GOOS == "windows" { // where names have no case
			name = strings.ToUpper(name)
		}
		if !strings.HasPrefix(strings.ToUpper(typed.Value(name)), prefix) || getenv(name) == "" {
			continue
		}
		short, exact := strings.CutPrefix(name, prefix)
		if exact && (slices.Contains(variables, short) || readByOthers.MatchString(short) || serviceLink.MatchString(short+"="+value)) {
			continue
		}
		slog.Warn(fmt.Sprintf("quorumlock: the variable %+q is unknown and ignored: the known ones are %s followed by %s",
			name, prefix, strings.Join(variables, ", ")))
	}
}
