package app_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func withDiscover(discover, address string) (quorumlock.Options, error) {
	return fromEnv(vars{"DISCOVER": discover, "ADDRESS": address, "MEMBERS": "", "DIR": "", "LISTEN": ""})
}

func TestDiscoverTakesAList(t *testing.T) {
	three := []string{"10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"}
	for value, want := range map[string][]string{
		"10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000":           three,
		"10.0.0.1:7000, 10.0.0.2:7000,\n10.0.0.3:7000,\n":     three,
		`"10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000"`:         three,
		`["10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"]`: three,
		"[10.0.0.1:7000 10.0.0.2:7000 10.0.0.3:7000]":         three,
		"[::1]:7001,[::1]:7002":                               {"[::1]:7001", "[::1]:7002"},
		"app-1.invalid:7000,app-2.invalid:7000":               {"app-1.invalid:7000", "app-2.invalid:7000"},
	} {
		o, err := withDiscover(value, "")
		require.NoError(t, err, value)
		for range 2 {
			listed, err := o.Discover(t.Context())
			require.NoError(t, err, value)
			require.Equal(t, want, listed, value)
			clear(listed) // a caller may change its result
		}
	}
}

// A list of one entry would make each process a cluster of its own, so the entry must be resolved.
func TestDiscoverLooksASingleEntryUp(t *testing.T) {
	for _, value := range []string{"localhost:7000", "localhost:7000,", ` "localhost:7000" `, `["localhost:7000"]`} {
		o, err := withDiscover(value, "10.0.0.1:7000")
		require.NoError(t, err, value)
		listed, err := o.Discover(t.Context())
		require.NoError(t, err, value)
		require.Equal(t, []string{"127.0.0.1:7000"}, listed, value)
	}
}

func TestDiscoverListHasTheOwnAddressInAnySpelling(t *testing.T) {
	for _, address := range []string{"127.0.0.1:7002", "localhost:7002", "App-3.:7000"} {
		o, err := withDiscover("127.0.0.1:7001,127.0.0.1:7002,app-3:7000", address)
		require.NoError(t, err)
		require.Equal(t, address, o.Address)
	}
}

func TestDiscoverRefusesAWrongList(t *testing.T) {
	for _, c := range []struct{ discover, address, says string }{
		{"app-1:7000,app-2", "", `QUORUMLOCK_DISCOVER "app-2": must be host:port`},
		{"app-1,app-2,app-3:7000", "", "Or list every instance"},
		{"app-1:7000;app-2:7000", "", "too many colons in address. Separate addresses with commas, and not with semicolons"},
		{"- app-1:7000\n- app-2:7000\n", "", `"-": must be host:port: missing port in address. Separate addresses with commas, and not with semicolons or as a YAML list`},
		{"http://app-1:7000,http://app-2:7000", "", `without "http://"`},
		{"1=app-1:7000,2=app-2:7000", "", `"1=app-1" is not a host name`},
		{"0.0.0.0:7001,0.0.0.0:7002", "", "no other machine can dial 0.0.0.0"},
		{"[]", "", `QUORUMLOCK_DISCOVER "[]"`},
		{",", "", `QUORUMLOCK_DISCOVER ","`},
		{"app-1:7000,app-1:7000", "", `has "app-1:7000" twice`},
		{"127.0.0.1:7001,localhost:7001,127.0.0.1:7003", "", `has "localhost:7001" twice`},
		{"app-2:7000,app-3:7000", "app-1:7000", `QUORUMLOCK_ADDRESS "app-1:7000" is not in QUORUMLOCK_DISCOVER`},
	} {
		_, err := withDiscover(c.discover, c.address)
		require.ErrorIs(t, err, quorumlock.ErrOptions, c.discover)
		require.ErrorContains(t, err, c.says)
	}
}

// An instance that was taken out of a fixed list still has its former list. With StaysListed, it would resume a replaced cluster.
func TestFixedListIgnoresStaysListed(t *testing.T) {
	const fixed = "10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000"
	for _, c := range []struct {
		discover, staysListed string
		want                  bool
		warnings              int
	}{
		{fixed, "true", false, 1},
		{`["app-1:7000", "app-2:7000"]`, "1", false, 1},
		{fixed, "false", false, 0},
		{fixed, "", false, 0},
		{"app-peers:7000", "true", true, 0},
		{`["app-peers:7000"]`, "true", true, 0},
	} {
		logged := captureLog(t)
		o, err := fromEnv(vars{"DISCOVER": c.discover, "STAYS_LISTED": c.staysListed, "ADDRESS": "", "MEMBERS": "", "DIR": "", "LISTEN": ""})
		require.NoError(t, err, c)
		require.Equal(t, c.want, o.StaysListed, c)
		require.Equal(t, c.warnings, strings.Count(logged.String(), "QUORUMLOCK_STAYS_LISTED is ignored"), c)
	}
}
