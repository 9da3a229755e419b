package discovery_test

import (
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestNameOfSeveralInstancesIsRefused(t *testing.T) {
	for _, address := range []string{"", "app:7000"} {
		t.Run("Address="+address, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				d.Configure = func(o *quorumlock.Options) { o.Address, o.Listen = address, ":7000" }
				d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return []string{"app:7000"}, nil })
				a, b := d.Schedule(), d.Schedule()
				d.Net.SetName("app", a.Host.IP(), b.Host.IP())
				requireWaits(a.Start(), "app:7000 resolves to this machine and to others")
			})
		})
	}
}

func TestListedNamesKeepTheirTrailingDot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		d.List.AnswerWith(func(*testcluster.Node) ([]string, error) {
			return []string{"app-1.example.:7000", "APP-2.example.:7000"}, nil
		})
		a, b := d.Schedule(), d.Schedule()
		for _, in := range []*testcluster.Node{a, b} {
			d.Net.SetName(in.Name+".example.", in.Host.IP())
			d.Net.SetName(in.Name+".example", d.Net.BlackHole()) // as from a search domain with a wildcard
		}
		requireWaits(a.Start(), `127.0.1.1: set its Listen to ":7000"`) // b refuses connections
		b.Start()
		d.AwaitHealthy(foundingTime + 5*time.Second)
	})
}

// addDualStack starts n instances that also have an IPv6 address, and whose lists have only those addresses.
func addDualStack(d *testcluster.Cluster, n int) {
	var listed []string
	for i := range n {
		listed = append(listed, netip.AddrPortFrom(netip.AddrFrom16([16]byte{0: 0xfd, 15: byte(1 + i)}), 7000).String())
	}
	d.List.AnswerWith(func(*testcluster.Node) ([]string, error) { return listed, nil })
	for _, address := range listed {
		in, ip := d.Schedule(), netip.MustParseAddrPort(address).Addr()
		in.Host.Take(ip)
		d.Configure = func(o *quorumlock.Options) {
			platform := &probe.Overrides(o).Platform
			own, _ := platform.InterfaceAddrs()
			own = append(own, &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(64, 128)})
			platform.InterfaceAddrs = func() ([]net.Addr, error) { return own, nil }
		}
		in.Start()
	}
	d.Configure = nil
}

func TestInstanceChoosesItsAddressAgain(t *testing.T) {
	testenv.SkipSlow(t)
	t.Run("before the founding", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(0))
			addDualStack(d, 3)
			d.List.AnswerWith(nil)
			d.AwaitHealthy(foundingTime + 5*time.Second)
		})
	})
	for name, size := range map[string]int{"as the only voter": 1, "as one of three voters": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				addDualStack(d, size)
				d.AwaitHealthy(time.Minute)
				id := d.Running()[0].Status().ClusterID
				d.List.AnswerWith(nil)
				d.Add(1)
				d.AwaitHealthy(90 * time.Second)
				if size > 1 {
					require.Equal(t, id, d.Running()[0].Status().ClusterID)
				}
			})
		})
	}
}
