package app

import (
	"context"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
	"github.com/quorumlock/quorumlock/internal/typed"
)

// A discoverFunc is the type of Options.Discover.
type discoverFunc = func(context.Context) ([]string, error)

// discoverEntries splits the value of QUORUMLOCK_DISCOVER. One entry is a name to look up in DNS. Several entries are a
// fixed list.
func discoverEntries(value string) []string { return typed.List(typed.UnwrapList(value)) }

// parseDiscover turns the value of QUORUMLOCK_DISCOVER into Options.Discover. ownAddress is the value of
// QUORUMLOCK_ADDRESS, and may be empty.
func parseDiscover(value, ownAddress string) (discoverFunc, error) {
	entries := discoverEntries(value)
	if len(entries) == 0 {
		entries = []string{value} // so that the error quotes the value
	}
	for _, entry := range entries {
		if err := hostport.CheckResolvable("QUORUMLOCK_DISCOVER", entry); err != nil {
			return nil, fmt.Errorf("%w. Separate addresses with commas, and not with semicolons or as a YAML list. "+
				"Give one name that has the addresses of all instances, and their port, as in app-peers:7000. "+
				"Or list every instance, as in 10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000", err)
		}
	}
	if len(entries) == 1 {
		return quorumlock.DNS(entries[0]), nil
	}
	if err := checkFixedList(entries, ownAddress); err != nil {
		return nil, err
	}
	return func(context.Context) ([]string, error) { return slices.Clone(entries), nil }, nil
}

// checkFixedList reports mistakes that no waiting can correct, since the list never changes while the process runs.
func checkFixedList(entries []string, ownAddress string) error {
	listed := make(map[string]bool, len(entries))
	for _, entry := range entries {
		canonical := hostport.Canonical(entry)
		if listed[canonical] { // a typing mistake here leaves another instance out
			return fmt.Errorf("QUORUMLOCK_DISCOVER has %q twice: list each instance once", entry)
		}
		listed[canonical] = true
	}
	if ownAddress != "" && !listed[hostport.Canonical(ownAddress)] {
		return fmt.Errorf("QUORUMLOCK_ADDRESS %s is not in QUORUMLOCK_DISCOVER, %.100q: the list has all instances, this one included",
			hostport.Quote(ownAddress), fmt.Sprint(entries))
	}
	return nil
}
