package main

import (
	"cmp"
	"flag"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"
)

// A stringList is a flag.Value that collects every occurrence of a repeated flag.
type stringList []string

func (r *stringList) String() string { return strings.Join(*r, ",") }

func (r *stringList) Set(s string) error {
	*r = append(*r, s)
	return nil
}

// A flagParser parses a command's flags with better diagnostics than package flag, which silently drops all but the
// last value of a repeated flag and reports a bad value only as "parse error".
type flagParser struct {
	*flag.FlagSet
	flags    *flag.FlagSet // the command's own flags, which the embedded set forwards to
	warnings io.Writer
	given    map[string]bool // names of the flags seen so far
	badValue error           // describes an invalid flag value, if there was one
}

func newFlagParser(flags *flag.FlagSet, warnings io.Writer) *flagParser {
	p := &flagParser{FlagSet: flag.NewFlagSet("", flag.ContinueOnError), flags: flags, warnings: warnings, given: make(map[string]bool)}
	p.SetOutput(io.Discard) // the caller reports errors
	flags.VisitAll(func(f *flag.Flag) {
		define := p.Func
		if _, ok := valueOf(f).(bool); ok {
			define = p.BoolFunc
		}
		define(f.Name, "", func(s string) error { return p.set(f, s) })
	})
	return p
}

// Parse is like flag.FlagSet.Parse, but returns a more helpful error for a bad value.
func (p *flagParser) Parse(args []string) error {
	err := p.FlagSet.Parse(args)
	return cmp.Or(p.badValue, err)
}

func (p *flagParser) set(f *flag.Flag, s string) error {
	before := f.Value.String()
	if err := p.flags.Set(f.Name, s); err != nil {
		p.badValue = fmt.Errorf("-%s is %q: %s", f.Name, s, expectedFormat(f, s))
		return err
	}
	// Repeating a flag is only a warning, because scripts and aliases rely on overriding flags.
	if _, isList := f.Value.(*stringList); p.given[f.Name] && !isList && f.Value.String() != before {
		warning := fmt.Sprintf("warning: -%s takes one value: %q replaces %q", f.Name, f.Value, before)
		fmt.Fprintln(p.warnings, hideKeys(warning, s, before))
	}
	p.given[f.Name] = true
	return nil
}

// valueOf returns the value of a flag of a standard type, or nil.
func valueOf(f *flag.Flag) any {
	if g, ok := f.Value.(flag.Getter); ok {
		return g.Get()
	}
	return nil
}

// expectedFormat explains what the flag accepts instead of the invalid value s. String flags accept anything, so they
// never get here.
func expectedFormat(f *flag.Flag, s string) string {
	switch valueOf(f).(type) {
	case bool:
		return "must be true or false"
	case time.Duration:
		if _, err := time.ParseDuration(s + "s"); err == nil && strings.Trim(s, "0123456789.") == "" {
			return fmt.Sprintf("the unit is missing: write %[1]ss for seconds, or %[1]sms, %[1]sm or %[1]sh", s)
		}
		return "must be a duration such as 500ms, 30s, 5m or 1h30m, of at most 290 years; the largest unit is h"
	}
	return "must be a whole number of at most " + strconv.Itoa(math.MaxInt)
}
