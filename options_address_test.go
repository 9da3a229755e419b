package quorumlock

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// One address in several spellings is one.
func TestOneAddressInSeveralSpellings(t *testing.T) {
	for _, same := range [][]string{
		{"App-1.Internal:7000", "app-1.internal:7000", "app-1.internal.:7000"},
		{"[::1]:7000", "[0:0:0:0:0:0:0:1]:7000", "[0000::0001]:7000"},
		{"127.0.0.1:7000", "localhost:7000", "[::ffff:127.0.0.1]:7000", "LocalHost.:7000"},
		{"[FE80::1%eth0]:7000", "[fe80::1%eth0]:7000"},
	} {
		for _, one := range same {
			for _, other := range same {
				require.True(t, hostport.Same(one, other), "%s, %s", one, other)
				o := good()
				o.Members[1], o.Members[3] = one, other
				_, err := o.complete()
				require.ErrorIs(t, err, ErrOptions)
				require.ErrorContains(t, err, "Members[1] and Members[3] have the same address")
				o = good()
				o.Address, o.Members[2], o.Members[3] = one, other, "z:1"
				_, err = o.complete()
				require.NoError(t, err, "both are its own")
				o.Contacts = map[uint64]string{7: other}
				_, err = o.complete()
				require.ErrorContains(t, err, "Contacts[7]")
			}
		}
	}
	for _, other := range []string{"a:7001", "b:7000", "a.b:7000"} {
		require.False(t, hostport.Same("a:7000", other))
	}
}

// withHost returns options that have an address in each place that takes one, by the name that an error gives that place.
func withHost(address string) map[string]Options {
	own, listen, member, contact := good(), good(), good(), good()
	own.Address, own.Members[2], own.Listen = address, address, ":7000"
	listen.Listen = address
	member.Members[1] = address
	contact.Contacts = map[uint64]string{7: address}
	return map[string]Options{
		"Address": own, "Listen": listen, "Members[1]": member, "Contacts[7]": contact,
		"Peers[1]": {Address: "b:7000", Peers: []string{"b:7000", address}, Dir: "somewhere", AllowPlaintext: true},
	}
}

func TestHostsThatATemplateLeftAreRefused(t *testing.T) {
	for host, rule := range map[string]string{
		"${PEER}": "cannot contain '$'", "$(PEER)": "cannot contain '$'", "app-$N.internal": "cannot contain '$'",
		"{{.Peer}}": "cannot contain '{'", "<nil>": "cannot contain '<'", "`hostname`": "cannot contain '`'",
		`"app-1`: `cannot contain '"'`, "app-1'": `cannot contain '\''`, "“app-1": "cannot contain '“'",
		"app-1,app-2": "cannot contain ','", "1=app-1": "cannot contain '='", "*.internal": "cannot contain '*'",
		"[fd00:::1]": "cannot contain ':'", "[fe80::1%${NIC}]": "invalid network interface name",
	} {
		for field, o := range withHost(host + ":7000") {
			_, err := o.complete()
			require.ErrorIs(t, err, ErrOptions, "%s in %s", host, field)
			require.ErrorContains(t, err, fmt.Sprintf("%s %q", field, host+":7000"))
			require.ErrorContains(t, err, rule)
		}
	}
}

func TestUnusualHostsAreAccepted(t *testing.T) {
	for _, host := range []string{
		"project_app_1", "_raft.app.internal.", "-app", "1app", "bücher.example", "xn--bcher-kva.example", "app+1~a",
		"[fe80::1%eth0.100]", "[fe80::1%eth0:1]", "[fe80::1%vEthernet(WSL)]", "[fe80::1%12]", "[::ffff:10.0.0.1]",
	} {
		for field, o := range withHost(host + ":7000") {
			_, err := o.complete()
			require.NoError(t, err, "%s in %s", host, field)
		}
	}
}
