package app

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/pkg/secrets"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// knownVariables lists the variables that FromEnv reads, without the prefix.
var knownVariables = []string{
	"ADDRESS", "ALLOW_PLAINTEXT", "CLUSTER", "DEV", "DIR", "DISCOVER", "HOST", "JOIN", "LISTEN", "MEMBERS", "OWNER", "PEERS", "RESTORE",
	"SECRET", "SECRET_FILE", "STAYS_LISTED", "TLS_CA", "TLS_CERT", "TLS_KEY", "ZONE",
}

// readByOthers matches the QUORUMLOCK_ variables that other programs of this project read.
var readByOthers = regexp.MustCompile(`^(` +
	`URL|HEADER|TOKEN|NAME|` + // the command-line tool
	`(CRON|PAYOUTS|SINGLETON|TORTURE)_(MAIN|WORKER)|` + // the examples
	`TEST_.+|BENCH_.+|SEEDS?|SOAK|HISTORY|WITHOUT|HARMED` + // the tests; WITHOUT turns features off, HARMED is for fault injection
	`)$`)

// kubernetesServiceVar matches the NAME=value entries that Kubernetes injects for a Service named quorumlock or quorumlock-*.
// The value distinguishes an injected QUORUMLOCK_PORT from one that a user set in an attempt to choose the port.
var kubernetesServiceVar = regexp.MustCompile(`^(\w+_)?(SERVICE_(HOST|PORT(_\w+)?)=|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=|PORT=(tcp|udp|sctp)://)`)

// warnUnknownVariables logs a warning for each QUORUMLOCK_ variable in environ that nothing reads. It skips variables
// that getenv does not return, since the caller then takes its options from another source.
func warnUnknownVariables(environ []string, getenv func(string) string) {
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if runtime.GOOS == "windows" { // names are case-insensitive there
			name = strings.ToUpper(name)
		}
		cleanName := typed.Value(name) // strips what hand-typed text may have: a byte-order mark, white space or quotes
		if !strings.HasPrefix(strings.ToUpper(cleanName), prefix) {
			continue
		}
		hasValueInName := value == "" && mayContainSecret(name)
		if getenv(name) == "" && !hasValueInName {
			continue
		}
		short, exact := strings.CutPrefix(name, prefix)
		if exact && (slices.Contains(knownVariables, short) || readByOthers.MatchString(short) || kubernetesServiceVar.MatchString(short+"="+value)) {
			continue
		}
		warn(fmt.Sprintf("quorumlock: the variable %+q is unknown and ignored: the known ones are %s followed by %s",
			withoutValue(name), prefix, strings.Join(knownVariables, ", ")))
	}
}

// mayContainSecret reports whether a name is long enough to contain a secret. If the equals sign after a name is missing,
// the name reaches to the equals sign at the end of base64.
func mayContainSecret(name string) bool { return len(name) >= len(prefix)+secrets.MinLen }

// withoutValue returns the part of a name that is safe to log.
func withoutValue(name string) string {
	if !mayContainSecret(name) {
		return name
	}
	return prefix + "..."
}
