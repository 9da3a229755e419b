package forward

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A testbed is a simulated network. Hosts 1 to 3 are voters, and host 4 forwards its calls to them.
type testbed struct {
	t       *testing.T
	network *simnet.Network
	hosts   map[int]*fakeInstance
	sender  *fakeInstance
}

// runOnTestbed runs a subtest on simulated time.
func runOnTestbed(t *testing.T, name string, test func(*testing.T, *testbed)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := &testbed{t: t, network: simnet.New(simnet.Config{}), hosts: make(map[int]*fakeInstance)}
			for n := 1; n <= 4; n++ {
				b.open(n, (*fakeInstance).serveStream)
			}
			b.sender = b.hosts[4]
			b.sender.follow("ours", 1, 2, 3)
			test(t, b)
		})
	})
}

// open starts an instance on host n.
func (b *testbed) open(n int, serve func(*fakeInstance, *peer.Stream)) {
	in := &fakeInstance{machine: b.network.NewHost("")}
	in.machine.Take(netip.MustParseAddrPort(reporttest.Addr(n)).Addr())
	env := proc.New(proc.Config{Clock: clock.New(), Log: slog.New(slog.DiscardHandler)})
	env.LeaseClock = env.Uptime
	in.Endpoint = &Endpoint{Env: env, Times: new(timing.Derive(env)), Router: in, Host: in}
	l, err := in.machine.Listen(":7000")
	require.NoError(b.t, err)
	in.transport = peer.New(peer.Config{
		Self: peer.Identity{Cluster: "test", ElectionTimeout: time.Second}, Listener: l, Logger: env.Log,
		Network:        peer.Network{Dial: in.machine.Dial, Lookup: in.machine.Lookup},
		InstanceStream: func(s *peer.Stream) { serve(in, s) },
	})
	in.transport.Open()
	b.hosts[n] = in
	b.t.Cleanup(func() {
		env.Mu.Lock()
		env.StopLocked(errs.ErrClosed)
		env.Mu.Unlock()
		require.NoError(b.t, in.transport.Close())
		env.Goroutines.Wait()
	})
}

// forwarderTo gives the voters replicas of a cluster, and returns a forwarder of the sender. The replicas answer a call
// with its request, unless serve fails.
func (b *testbed) forwarderTo(clusterID string, serve func(context.Context, *fakeInstance) error) *ServiceForwarder {
	for n := 1; n <= 3; n++ {
		voter := b.hosts[n]
		voter.host(clusterID, func(ctx context.Context, call json.RawMessage, out io.Writer) error {
			_, _ = out.Write(call)
			return serve(ctx, voter)
		})
	}
	return b.sender.NewServiceForwarder()
}

// A fakeInstance is a Router and a Host whose state the test sets.
type fakeInstance struct {
	*Endpoint
	machine   *simnet.Host
	transport *peer.Transport

	leader  atomic.Pointer[Leader]
	voters  atomic.Pointer[Voters]
	replica atomic.Pointer[HostedReplica]
	paused  atomic.Bool

	giveUpCluster, stopReplica, stopServing context.CancelFunc
}

func (in *fakeInstance) follow(clusterID string, hosts ...int) {
	voters := &Voters{HasRun: true, ClusterID: clusterID, Addresses: reporttest.Addrs(hosts...)}
	voters.Lifetime, in.giveUpCluster = context.WithCancel(in.Env.Ctx)
	in.voters.Store(voters)
}

// setVoters changes the voters of the present cluster. They are dialed in the given order.
func (in *fakeInstance) setVoters(hosts ...int) {
	voters := in.Voters()
	voters.Addresses = reporttest.Addrs(hosts...)
	in.voters.Store(&voters)
}

func (in *fakeInstance) host(clusterID string, call func(context.Context, json.RawMessage, io.Writer) error) {
	r := &HostedReplica{ClusterID: clusterID, Call: call}
	r.Lifetime, in.stopReplica = context.WithCancel(in.Env.Ctx)
	r.Serving, in.stopServing = context.WithCancel(r.Lifetime)
	in.replica.Store(r)
}

func (in *fakeInstance) serveStream(s *peer.Stream) {
	if request, err := exchange.ReceiveRequest(s); err == nil {
		in.Serve(request.Call, s)
	}
}

func (in *fakeInstance) Leader() Leader                       { return *in.leader.Load() }
func (in *fakeInstance) Voters() Voters                       { return *in.voters.Load() }
func (in *fakeInstance) NameOf(address string) string         { return address }
func (in *fakeInstance) Replica() *HostedReplica              { return in.replica.Load() }
func (in *fakeInstance) MayServe() bool                       { return !in.paused.Load() }
func (in *fakeInstance) NextToDial(addresses []string) string { return addresses[0] }

func (in *fakeInstance) Dial(ctx context.Context, address string) (*peer.Stream, error) {
	return in.transport.DialInstance(ctx, address)
}
