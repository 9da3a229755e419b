package remote

import (
	"fmt"
	"regexp"
	"slices"
)

// credentials matches the user and password of a URL. It reaches to the last @, because a password that someone has
// forgotten to percent-encode may contain any character.
var credentials = regexp.MustCompile(`(?s)^([^:@]*://)?.*@`)

// Format prints o as package fmt prints any struct, but without Identity, and with *** in place of the credentials in
// Replicas. Programs often log their configuration.
func (o Options) Format(f fmt.State, verb rune) {
	o.Identity = nil
	o.Replicas = slices.Clone(o.Replicas)
	for i, url := range o.Replicas {
		o.Replicas[i] = credentials.ReplaceAllString(url, "${1}***@")
	}
	type withMethods = Options
	type Options withMethods // has no Format to call again, and the same name for %#v
	_, _ = fmt.Fprintf(f, fmt.FormatString(f, verb), Options(o))
}
