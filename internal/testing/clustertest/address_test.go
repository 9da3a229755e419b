package clustertest

import (
	"crypto/rand"
	"fmt"
	"net"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What nobody else can dial is no Address, wherever one is given, and the error says what to
// do.
func TestAddressesThatNobodyCanDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(1), simtest.Brisk).Up()
		ctx := testenv.Within(t, testenv.Patience)
		valid := func() quorumlock.Options {
			return quorumlock.Options{ReplicaID: 2, Address: "b:7000", Dir: t.TempDir(), Members: map[uint64]string{1: "a:7000", 2: "b:7000"}}
		}
		for addr, says := range map[string]string{
			"0.0.0.0:7000":               "set its Listen",
			"[::]:7000":                  "set its Listen",
			"[0:0::0]:7000":              "set its Listen",
			"[::ffff:0.0.0.0]:7000":      "set its Listen",
			"[::ffff:224.0.0.1]:7000":    "no single machine",
			":7000":                      "the host is missing",
			"a:0":                        "port must be a number from 1 to 65535",
			"a:07000":                    "port must be a number from 1 to 65535",
			"a:+7000":                    "port must be a number from 1 to 65535",
			"a:http":                     "port must be a number from 1 to 65535",
			"a":                          "must be host:port",
			"::1:7000":                   "must be host:port",
			"239.1.2.3:7000":             "no single machine",
			"[ff02::1]:7000":             "no single machine",
			"255.255.255.255:7000":       "no single machine",
			"[fe80::1]:7000":             "without a zone",
			"[fe80::1%\x1b[2J]:7000":     "must be host:port",
			"[fe80::1%\x1b2J]:7000":      "invalid network interface name",
			"[ff02::1%\x1b2J\r]:7000":    "invalid network interface name",
			"[::%a\nb]:7000":             "invalid network interface name",
			"0:7000":                     "not an IP address",
			"127.1:7000":                 "not an IP address",
			"10.0.0.007:7000":            "not an IP address",
			"10.0.0.256:7000":            "not an IP address",
			"a b:7000":                   "not a host name",
			"user@a:7000":                "not a host name",
			".:7000":                     "not a host name",
			fmt.Sprintf("%0254d:1", 0xa): "not an IP address",
		} {
			o := valid()
			o.Address, o.Members, o.Join = addr, nil, true
			_, err := quorumlock.Open(o)
			require.ErrorIs(t, err, quorumlock.ErrOptions, addr)
			require.ErrorContains(t, err, says)
			for _, member := range []uint64{1, 2} {
				o = valid()
				o.Members[member] = addr
				_, err = quorumlock.Open(o)
				require.ErrorIs(t, err, quorumlock.ErrOptions, addr)
				require.ErrorContains(t, err, fmt.Sprintf("Members[%d] %q", member, addr))
			}
			o = valid()
			o.Contacts = map[uint64]string{9: addr}
			_, err = quorumlock.Open(o)
			require.ErrorIs(t, err, quorumlock.ErrOptions, addr)
			require.ErrorContains(t, err, "Contacts[9]")
			for _, err := range []error{c.Replica(1).Admin().AddReplica(ctx, 6, addr), c.Replica(1).Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 5, ID: 6, Address: addr})} {
				require.ErrorIs(t, err, quorumlock.ErrMember, addr)
				require.ErrorContains(t, err, says)
			}
		}
		members, err := c.Replica(1).Admin().Members(ctx)
		require.NoError(t, err)
		require.Len(t, members, 1, "nobody was added")
	})
}

// A replica that listens at all addresses of its machine is dialled at one.
func TestListenAtAllAddresses(t *testing.T) {
	secrets := []string{rand.Text() + rand.Text()}
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Members(3), simtest.Brisk, func(o *quorumlock.Options) {
		_, port, err := net.SplitHostPort(o.Address)
		require.NoError(t, err)
		o.Listen, o.Secrets = net.JoinHostPort("0.0.0.0", port), secrets
	}).Up()
	simtest.GoesOn(t, c.ByID())
}
