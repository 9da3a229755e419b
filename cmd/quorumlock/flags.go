package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/quorumlock/quorumlock/internal/typed"
)

// A stringList is a flag.Value that collects every occurrence of a repeated flag.
type stringList []string

func (r *stringList) String() string { return strings.Join(*r, ",") }

func (r *stringList) Set(s string) error {
	*r = append(*r, s)
	return nil
}

// longArgument matches the argument in an error of package flag, if it is long enough to be a secret or a key. The
// error has a value in quotes, or ends with an unknown flag. PEM is taken for a flag, because it begins with a dash.
var longArgument = regexp.MustCompile(fmt.Sprintf(`(?s) ".{%d,}"|: -.{%d,}`, typed.MinSecretLen, typed.MinSecretLen-1))

// parseFlags is like flags.Parse, but prints nothing, and returns an error that is safe to print.
func parseFlags(flags *flag.FlagSet, args []string) error {
	flags.SetOutput(io.Discard)
	err := flags.Parse(args)
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return err
	}
	return fmt.Errorf("%w: %s", errUsage, longArgument.ReplaceAllString(err.Error(), " (not shown)"))
}
