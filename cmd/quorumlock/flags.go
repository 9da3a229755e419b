package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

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
	return fmt.Errorf("%w: %s", errUsage, longArgument.ReplaceAllString(explainParseError(flags, err.Error()), " (not shown)"))
}

// parseError matches the end of an error of package flag that does not say what is wrong with a value.
var parseError = regexp.MustCompile(` -([a-z]+): (parse error)$`)

// explainParseError replaces the words "parse error" in message with the form that the flag needs.
func explainParseError(flags *flag.FlagSet, message string) string {
	match := parseError.FindStringSubmatch(message)
	if match == nil || flags.Lookup(match[1]) == nil {
		return message
	}
	advice := match[2]
	if value, ok := flags.Lookup(match[1]).Value.(flag.Getter); ok {
		switch value.Get().(type) {
		case time.Duration:
			advice = "must be a number with a unit, such as 500ms, 5s, 2m or 1h"
		case bool:
			advice = "must be true or false"
		case int:
			advice = "must be a whole number"
		}
	}
	return strings.TrimSuffix(message, match[2]) + advice
}

// isGiven reports whether the command line has set a flag.
func isGiven(flags *flag.FlagSet, name string) (given bool) {
	flags.Visit(func(f *flag.Flag) { given = given || f.Name == name })
	return given
}
