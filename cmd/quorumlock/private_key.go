package main

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/quorumlock/quorumlock/internal/typed"
)

// base64Line matches a full line of a key. A shell splits an unquoted key into one argument for each line.
var base64Line = regexp.MustCompile(`^([\w+/=]{64}|[\w+/=]{76})$`)

// hideKeys removes the arguments that may be private keys from a message about the command line.
func hideKeys(message string, args ...string) string {
	const hidden = "(not shown: it may be a key)"
	for _, arg := range args {
		if typed.MayBeKey(arg) || base64Line.MatchString(arg) {
			message = strings.NewReplacer(strconv.Quote(arg), hidden, arg, hidden).Replace(message)
		}
	}
	return message
}
