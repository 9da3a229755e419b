package errs

import (
	"fmt"
	"regexp"
	"strings"
)

// ReplaceCommand returns the command line that replaces a dead replica with a new one.
func ReplaceCommand(dead, id uint64, address string) string {
	return fmt.Sprintf("quorumlock members replace -reason lost-disk %d %d %s", dead, id, ShellQuote(address))
}

// BackupCommand returns the command line that backs up a stopped replica's directory.
func BackupCommand(dir string) string {
	return fmt.Sprintf("quorumlock backup -dir %s quorumlock.backup", ShellQuote(dir))
}

var shellSafeWord = regexp.MustCompile(`^[\w/][\w./:=-]*$`)

// ShellQuote quotes s for a POSIX shell if necessary.
func ShellQuote(s string) string {
	if shellSafeWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
