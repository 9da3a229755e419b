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

// repeated is the value of a flag that may be given several times.
type repeated []string

func (r *repeated) String() string { return strings.Join(*r, ",") }

func (r *repeated) Set(s string) error {
	*r = append(*r, s)
	return nil
}

// A flagParser sets the flags of a command. Package flag by itself drops all but the last value of a flag without a word,
// and says only "parse error" of a bad one.
type flagParser struct {
	*flag.FlagSet
	flags    *flag.FlagSet
	warnings io.Writer
	given    map[string]bool
	badValue error
}

func newFlagParser(flags *flag.FlagSet, warnings io.Writer) *flagParser {
	p := &flagParser{FlagSet: flag.NewFlagSet("", flag.ContinueOnError), flags: flags, warnings: warnings, given: make(map[string]bool)}
	p.SetOutput(io.Discard) // the caller says what is wrong
	flags.VisitAll(func(f *flag.Flag) {
		define := p.Func
		if _, ok := valueOf(f).(bool); ok {
			define = p.BoolFunc
		}
		define(f.Name, "", func(s string) error { return p.set(f, s) })
	})
	return p
}

// Parse is that of flag.FlagSet, with the better error for a bad value.
func (p *flagParser) Parse(args []string) error {
	err := p.FlagSet.Parse(args)
	return cmp.Or(p.badValue, err)
}

func (p *flagParser) set(f *flag.Flag, s string) error {
	before := f.Value.String()
	if err := p.flags.Set(f.Name, s); err != nil {
		p.badValue = fmt.Errorf("-%s is %q: %s", f.Name, s, rightForm(f, s))
		return err
	}
	// It is no error: scripts and aliases rely on overriding a flag.
	if _, keepsAll := f.Value.(*repeated); p.given[f.Name] && !keepsAll && f.Value.String() != before {
		fmt.Fprintf(p.warnings, "warning: -%s takes one value: %q replaces %q\n", f.Name, f.Value, before)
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

// rightForm says what a flag takes in place of s. Flags of text take anything.
func rightForm(f *flag.Flag, s string) string {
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
