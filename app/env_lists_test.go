package app_test

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func TestFromEnvMatchesAddressesAsOpenDoes(t *testing.T) {
	for _, pair := range [][2]string{
		{"app-2.internal:7000", "App-2.internal.:7000"}, {"[fd00::2]:7000", "[fd00:0:0:0:0:0:0:2]:7000"},
		{"localhost:7000", "127.0.0.1:7000"}, {"10.0.0.2:7000", "[::ffff:10.0.0.2]:7000"},
	} {
		for i, listed := range pair {
			own := pair[1-i]
			o, err := fromEnv(vars{"ADDRESS": own, "MEMBERS": "", "PEERS": "app-1:7000," + listed})
			require.NoError(t, err)
			require.Equal(t, listed, o.Address)

			o, err = fromEnv(vars{"ADDRESS": own, "MEMBERS": "1=app-1:7000,2=" + listed})
			require.NoError(t, err)
			require.Equal(t, uint64(2), o.ReplicaID)
			require.Equal(t, listed, o.Address)

			o, err = fromEnv(vars{"ADDRESS": own, "MEMBERS": "1=app-1:7000,2=" + own, "JOIN": "3=" + listed, "DIR": t.TempDir()})
			require.NoError(t, err)
			require.Equal(t, uint64(3), o.ReplicaID)
			require.Equal(t, map[uint64]string{1: "app-1:7000"}, o.Contacts, "its predecessor is no contact")
		}
	}
}

func TestFromEnvReadsListsInBrackets(t *testing.T) {
	for _, two := range [][]string{{"app-1:7000", "app-2:7000"}, {"[fd00::1]:7000", "[fd00::2]:7000"}} {
		for _, form := range []string{`["A","B"]`, "[\n  \"A\",\n  \"B\"\n]\n", `[A B]`, `[A, B]`, `['A', 'B']`, `'["A","B"]'`, `"[A B]"`, `A,B`} {
			peers := strings.NewReplacer("A", two[0], "B", two[1]).Replace(form)
			o, err := fromEnv(vars{"ADDRESS": two[1], "PEERS": peers, "MEMBERS": "[]", "JOIN": "[ ]"})
			require.NoError(t, err, peers)
			require.Equal(t, two, o.Peers)

			withIDs := strings.NewReplacer("A", "1="+two[0], "B", "2="+two[1]).Replace(form)
			o, err = fromEnv(vars{"ADDRESS": two[1], "MEMBERS": withIDs})
			require.NoError(t, err, withIDs)
			require.Equal(t, map[uint64]string{1: two[0], 2: two[1]}, o.Members)

			o, err = fromEnv(vars{"ADDRESS": two[1], "MEMBERS": "", "JOIN": withIDs})
			require.NoError(t, err, withIDs)
			require.Equal(t, uint64(2), o.ReplicaID)
		}
	}
}

func TestFromEnvNamesTheMalformedAddress(t *testing.T) {
	for _, c := range []struct{ address, peers, says string }{
		{"${POD}:7000", "app-1:7000,app-2:7000", `QUORUMLOCK_ADDRESS "${POD}:7000": "${POD}" is not a host name`},
		{"app-1:7000", `"app-1:7000,app-2:7000`, `QUORUMLOCK_PEERS has "\"app-1:7000": "\"app-1" is not a host name`},
		{"app-1:7000", "[app-1:7000 app-2:7000", `QUORUMLOCK_PEERS has "[app-1:7000": must be host:port`},
		{"app-1:7000", "[app-1 app-2]", `QUORUMLOCK_PEERS has "app-1": must be host:port`},
		{"app-1:7000", "[]", "QUORUMLOCK_PEERS is not set"},
	} {
		_, err := fromEnv(vars{"ADDRESS": c.address, "PEERS": c.peers, "MEMBERS": ""})
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, c.says)
	}
}

// Release 0652077 matched another case, but no other spelling, so it started this replica as an initial member.
func TestFromEnvKeepsTheIDOfAnotherSpelling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		address, dir := "127.0.0.1:7000", t.TempDir()
		port := strings.TrimPrefix(address, "127.0.0.1")
		lockOnce(t, alone("localhost"+port, dir))
		o, err := fromEnv(vars{"MEMBERS": "1=localhost" + port, "JOIN": "2=" + address, "ADDRESS": "LOCALHOST" + port, "DIR": dir})
		require.NoError(t, err)
		require.Equal(t, uint64(1), o.ReplicaID)
		require.False(t, o.Join)
	})
}

func TestFromEnvWarnsOfAClusterOfOne(t *testing.T) {
	for _, c := range []struct {
		env   vars
		cause string
	}{
		{vars{"DEV": "1", "ADDRESS": ""}, "QUORUMLOCK_DEV is set"},
		{vars{"MEMBERS": "", "PEERS": "app-2:7000"}, "QUORUMLOCK_PEERS names only this replica"},
		{vars{"MEMBERS": "1=app-2:7000"}, "QUORUMLOCK_MEMBERS names only this replica"},
		{vars{"MEMBERS": "1=app-2:7000", "JOIN": "2=app-1:7000"}, ""},
		{vars{"MEMBERS": "1=app-1:7000", "JOIN": "2=app-2:7000"}, ""},
		{vars{"DEV": "0"}, ""},
	} {
		log := captureLog(t)
		_, err := fromEnv(c.env)
		require.NoError(t, err)
		if c.cause == "" {
			require.Empty(t, log.String(), "%q", c.env)
		} else {
			require.Contains(t, log.String(), "WARN quorumlock: "+c.cause+": each process that is started like this is a cluster of one")
		}
	}
}

func TestFromEnvWithDiscover(t *testing.T) {
	instance := func(changes vars) (quorumlock.Options, error) {
		env := vars{"DISCOVER": "127.0.0.2:7000", "MEMBERS": "", "ADDRESS": "", "DIR": "", "LISTEN": ""}
		maps.Copy(env, changes)
		return fromEnv(env)
	}
	o, err := instance(vars{"JOIN": "false"})
	require.NoError(t, err)
	require.Empty(t, o.Address+o.Dir+o.Listen)
	listed, err := o.Discover(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"127.0.0.2:7000"}, listed)

	o, err = instance(vars{"ADDRESS": "10.0.0.1:7000", "DIR": "/scratch"})
	require.NoError(t, err)
	require.Equal(t, []string{"10.0.0.1:7000", "/scratch"}, []string{o.Address, o.Dir})

	for value, join := range map[string]bool{"true": true, `"1"`: true, "false": false, "": false, "[]": false} {
		o, err = instance(vars{"JOIN": value, "RESTORE": "/backup"})
		require.NoError(t, err)
		require.Equal(t, join, o.Join, value)
		require.Equal(t, join, o.Restore == "", "only an instance that may found a cluster restores")
	}

	for value, staysListed := range map[string]bool{"true": true, `"1"`: true, "false": false, "": false} {
		o, err = instance(vars{"STAYS_LISTED": value})
		require.NoError(t, err)
		require.Equal(t, staysListed, o.StaysListed, value)
	}

	for says, changes := range map[string]vars{
		`QUORUMLOCK_STAYS_LISTED: "kubernetes"`:                   {"STAYS_LISTED": "kubernetes"},
		`QUORUMLOCK_DISCOVER "app-peers": must be host:port`:      {"DISCOVER": "app-peers"},
		"Give one name that has the addresses of all instances":   {"DISCOVER": "app-peers:"},
		"QUORUMLOCK_DISCOVER and QUORUMLOCK_PEERS are both set":   {"PEERS": "app-1:7000"},
		"QUORUMLOCK_DISCOVER and QUORUMLOCK_MEMBERS are both set": {"MEMBERS": "1=app-1:7000"},
		"QUORUMLOCK_JOIN must be a boolean":                       {"JOIN": "6=app-2:7000"},
		`without "dns+"`:                                          {"DISCOVER": "dns+app:7000"},
		`"a..b" is not a DNS name`:                                {"DISCOVER": "a..b:7000"},
		"QUORUMLOCK_DEV and QUORUMLOCK_DISCOVER are both set":     {"DEV": "1"},
	} {
		_, err := instance(changes)
		require.ErrorIs(t, err, quorumlock.ErrOptions)
		require.ErrorContains(t, err, says)
	}
}
