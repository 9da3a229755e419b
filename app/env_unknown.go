package app

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quorumlock/quorumlock/internal/typed"
)

// knownVariables lists the variables that FromEnv reads, without the prefix.
var knownVariables = []string{
	"ADDRESS", "ALLOW_PLAINTEXT", "CLUSTER", "DEV", "DIR", "DISCOVER", "HOST", "JOIN", "LISTEN", "MEMBERS", "OWNER", "PEERS", "RESTORE",
	"SECRET", "SECRET_FILE", "STAYS_LISTED", "TLS_CA", "TLS_CERT", "TLS_KEY", "ZONE",
}

// toolVariables lists those that the command-line tool reads, or sets for its child.
var toolVariables = []string{"HEADER", "NAME", "TOKEN", "URL"}

// warnUnknownVariables logs one warning that names the QUORUMLOCK_ variables in environ that nothing reads. It skips
// variables that getenv does not return, since the caller then takes its options from another source.
func warnUnknownVariables(environ []string, getenv func(string) string) {
	var unknown []string
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		before, short, hasPrefix := strings.Cut(name, prefix) // an env file may put a byte-order mark before its first name
		isKnown := before == "" && (slices.Contains(knownVariables, short) || slices.Contains(toolVariables, short))
		if hasPrefix && !isKnown && getenv(name) == value {
			unknown = append(unknown, typed.Quote(name)) // without its equals sign, a name includes the value
		}
	}
	if len(unknown) > 0 {
		warn(fmt.Sprintf("quorumlock: these variables are unknown and ignored: %s. The known ones are %s followed by %s",
			strings.Join(unknown, ", "), prefix, strings.Join(knownVariables, ", ")))
	}
}
