package clustertest

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testca"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// newTLSCluster has five nodes, each at a host of its own with a certificate for it.
func newTLSCluster(t testing.TB, ca *testca.Authority, change ...func(*quorumlock.Options)) *testcluster.Cluster {
	t.Helper()
	return testcluster.New(t, testcluster.Members(5), append(change, simtest.Lasting, testcluster.TLSByHost(t, ca))...).Up()
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// restoring tells when a snapshot was taken over.
type restoring struct {
	raft.StateMachine
	done chan<- struct{}
}

func (r restoring) Restore(index uint64, in io.Reader, stop <-chan struct{}) error {
	r.done <- struct{}{}
	return r.StateMachine.Restore(index, in, stop)
}

// Over TLS on real sockets, five replicas elect, lock, lose their leader, and bring up one that
// missed so much that it gets a snapshot.
func TestTLSCluster(t *testing.T) {
	testenv.SkipRealTime(t)
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Members(5), simtest.Brisk, testcluster.TLSByHost(t, testcluster.NewCA(t, "ca")), testcluster.SnapshotEvery(100)).Up()
	simtest.GoesOn(t, c.ByID())
	behind := c.FollowerIDs()[0]
	c.StopReplicas(behind)
	ctx := testenv.Within(t, 2*testenv.Patience)
	leader := c.Replica(c.LeaderID())
	for i := range 150 { // two entries each
		hold, err := leader.Acquire(ctx, fmt.Sprint(i))
		require.NoError(t, err)
		require.NoError(t, hold.Release(ctx))
	}
	for _, id := range c.IDs() { // with the second snapshot, what came before the first one is gone for sure
		testenv.Eventually(t, "it has made two snapshots", func() bool { return c.Replica(id).Status().Groups[0].Snapshot > 200 })
	}
	restored := make(chan struct{}, 10)
	probe.SetOpener(&c.Replica(behind).Options, func(cfg replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
		m[0] = restoring{m[0], restored}
		return replica.Open(cfg, m, ev)
	})
	c.StartReplicas(behind)
	require.NotEmpty(t, restored, "no snapshot travelled")
	c.StopReplicas(c.LeaderID())
	simtest.GoesOn(t, c.ByID())
	simtest.Settled(t, c.ByID())
	for id, n := range c.ByID() {
		testenv.Eventually(t, fmt.Sprintf("replica %d does not blame TLS", id), func() bool { // the leader may have died in a handshake
			return !strings.Contains(fmt.Sprint(n.Status().Unreachable), "TLS")
		})
	}
}

// A replica without a certificate that the others accept is kept out, both sides say
// why, and the others go on. It is never taken for a wiped one: with the right
// certificate it is back.
func TestTLSKeepsOut(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		ca, other := testcluster.NewCA(t, "ca"), testcluster.NewCA(t, "other ca")
		logs := make(map[uint64]*testenv.Lines)
		c := newTLSCluster(t, ca, func(o *quorumlock.Options) {
			logs[o.ReplicaID] = &testenv.Lines{}
			o.Logger = logs[o.ReplicaID].Logger()
		})
		out := c.FollowerIDs()[0]
		right := c.Replica(out).Options
		for _, tt := range []struct {
			name                  string
			tls                   *quorumlock.TLSFiles
			othersSay, statusSays string
		}{
			{"of another authority", testcluster.WriteTLS(t, t.TempDir(), testca.Hosts(hostOf(right.Address)), other, other),
				"does not accept this replica's certificate", "unknown authority"},
			{"of another authority, but it trusts ours", testcluster.WriteTLS(t, t.TempDir(), testca.Hosts(hostOf(right.Address)), other, other, ca),
				"unknown authority", "does not accept this replica's certificate"},
			{"without TLS", nil, "does not use TLS, and this replica does", "this replica uses TLS, and the other one does not"},
		} {
			c.StopReplicas(out)
			o := right
			o.TLS = tt.tls
			kept, err := c.Open(o)
			require.NoError(t, err, tt.name)
			// The leader dials it, and it dials all of them.
			testenv.Eventually(t, tt.name+": its own status says why", func() bool {
				said := 0
				for _, err := range kept.Status().Unreachable {
					if strings.Contains(err.Error(), tt.statusSays) {
						said++
					}
				}
				return said == 4
			})
			for _, id := range c.IDs() {
				testenv.Eventually(t, tt.name+": a log line of the others says why", func() bool {
					return logs[id].Has("level=WARN", "remote="+c.Replica(out).Host.IP().String(), tt.othersSay)
				})
			}
			simtest.GoesOn(t, c.ByID())
			require.NoError(t, kept.Status().Err, tt.name)
			require.Zero(t, kept.Status().Groups[0].Leader, tt.name)
			require.NoError(t, kept.Close())
			c.StartReplicas(out)
			simtest.GoesOn(t, c.ByID())
		}
	})
}

// A certificate of the right authority that is another replica's does not make its
// owner another one, although that is not there.
func TestTLSImpostor(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		ca := testcluster.NewCA(t, "ca")
		logs := make(map[uint64]*testenv.Lines)
		c := newTLSCluster(t, ca, func(o *quorumlock.Options) {
			logs[o.ReplicaID] = &testenv.Lines{}
			o.Logger = logs[o.ReplicaID].Logger()
		})
		others := c.FollowerIDs()
		victim, thief := others[0], others[1] // whose certificate was stolen
		c.StopReplicas(victim)
		stolen := c.Replica(thief).Options

		impostor := c.Replica(victim).Options
		impostor.Members = maps.Clone(impostor.Members)
		impostor.Address = net.JoinHostPort(hostOf(stolen.Address), "7001")
		impostor.Members[victim] = impostor.Address // the others were told otherwise
		impostor.TLS, impostor.Dir = stolen.TLS, c.NewDir()
		beside := *c.Replica(thief) // on its host
		beside.Options = impostor
		node, err := quorumlock.Open(beside.StartOptions())
		require.NoError(t, err)
		needs := fmt.Sprintf("replica %d needs one for %s", victim, hostOf(c.Replica(victim).Address))
		for _, id := range c.IDs() {
			testenv.Eventually(t, "the others say why", func() bool { return logs[id].Has("level=WARN", needs) })
		}
		require.NoError(t, node.Status().Err)
		require.Zero(t, node.Status().Groups[0].Leader)
		require.NoError(t, node.Close())
		simtest.GoesOn(t, c.ByID())
		// Nothing of it was noted: the real one is not refused for its sake.
		c.StartReplicas(victim)
		simtest.GoesOn(t, c.ByID())
		require.Equal(t, c.Replica(victim).Address, c.Replica(c.LeaderID()).Status().Voters[victim])
	})
}

// A replica that moves keeps the name that the others were told. That it said itself
// where it is now makes nobody with a certificate for that place its like.
func TestTLSMoved(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		ca := testcluster.NewCA(t, "ca")
		logs := make(map[uint64]*testenv.Lines)
		c := newTLSCluster(t, ca, func(o *quorumlock.Options) {
			logs[o.ReplicaID] = &testenv.Lines{}
			o.Logger = logs[o.ReplicaID].Logger()
		})
		mover := c.FollowerIDs()[0]
		was := c.Replica(mover).Options
		c.StopReplicas(mover)
		c.Replica(mover).MoveTo(c.NewAddress())
		moved := &c.Replica(mover).Options
		moved.Members = maps.Clone(was.Members) // the others keep theirs
		moved.Members[mover] = moved.Address
		moved.TLS = testcluster.WriteTLS(t, t.TempDir(), testca.Hosts(hostOf(moved.Address), hostOf(was.Address)), ca, ca)
		c.StartReplicas(mover)
		simtest.GoesOn(t, c.ByID())
		for _, id := range c.IDs() {
			if id != mover {
				testenv.Eventually(t, "its new address is known", func() bool { return c.Replica(id).Status().Voters[mover] == moved.Address })
			}
		}
		c.StopReplicas(mover)
		squatter := *moved
		squatter.TLS, squatter.Dir = testcluster.WriteTLS(t, t.TempDir(), testca.Hosts(hostOf(moved.Address)), ca, ca), c.NewDir()
		node, err := c.Open(squatter)
		require.NoError(t, err)
		needs := fmt.Sprintf("replica %d needs one for %s or", mover, hostOf(was.Address))
		for _, id := range c.IDs() {
			testenv.Eventually(t, "the others say why", func() bool { return logs[id].Has("level=WARN", needs) })
		}
		require.NoError(t, node.Status().Err)
		require.NoError(t, node.Close())
		c.StartReplicas(mover)
		simtest.GoesOn(t, c.ByID())
	})
}

// The authority is changed while the cluster works, and no session ends.
func TestTLSRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, young := testcluster.NewCA(t, "old"), testcluster.NewCA(t, "young")
		c := newTLSCluster(t, old)
		ctx := testenv.Within(t, 2*testenv.Patience)
		restarted := c.FollowerIDs()[0]
		var holds []*quorumlock.Hold
		for _, id := range c.IDs() {
			if id == restarted {
				continue
			}
			hold, err := c.Replica(id).Acquire(ctx, fmt.Sprint("held by ", id))
			require.NoError(t, err)
			holds = append(holds, hold)
		}
		for _, step := range []struct {
			signer  *testca.Authority
			trusted []*testca.Authority
		}{
			{old, []*testca.Authority{old, young}},
			{young, []*testca.Authority{old, young}},
			{young, []*testca.Authority{young}},
		} {
			for _, n := range c.Nodes {
				testcluster.WriteTLS(t, filepath.Dir(n.Options.TLS.Cert), testca.Hosts(n.Hostname), step.signer, step.trusted...)
			}
			for _, id := range c.IDs() {
				n := c.Replica(id)
				want, err := os.ReadFile(n.Options.TLS.Cert)
				require.NoError(t, err)
				testenv.Eventually(t, "the new files are in use", func() bool { return probe.Parts(n.Node).Certificates.UsesCert(want) })
			}
			c.StopReplicas(restarted) // so that connections are made
			c.StartReplicas(restarted)
			simtest.GoesOn(t, c.ByID())
		}
		for _, hold := range holds {
			require.NoError(t, hold.Validate(ctx), hold.Name())
			require.NoError(t, hold.Release(ctx))
		}
	})
}

func TestTLSIPv6(t *testing.T) {
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("no IPv6 loopback here")
	} else {
		_ = l.Close()
	}
	testenv.SkipRealTime(t)
	c := testcluster.NewOn(t, testcluster.LoopbackAt("::1"), testcluster.Members(3), simtest.Brisk, testcluster.TLSByHost(t, testcluster.NewCA(t, "ca"))).Up()
	simtest.GoesOn(t, c.ByID())
}

func TestTLSOptions(t *testing.T) {
	ca, other := testcluster.NewCA(t, "ca"), testcluster.NewCA(t, "other")
	_, strange, err := ca.Sign(testca.Hosts("b"))
	require.NoError(t, err)
	dir := t.TempDir()
	valid := func() quorumlock.Options {
		return quorumlock.Options{ReplicaID: 2, Address: "b:7000", Dir: dir, Members: map[uint64]string{1: "a:7000", 2: "b:7000"}}
	}
	for name, tt := range map[string]struct {
		spoil func(*quorumlock.TLSFiles) error
		want  string
	}{
		"no file":           {func(f *quorumlock.TLSFiles) error { return os.Remove(f.CA) }, "TLS.CA: must be the path of a PEM file, and not its content: "},
		"no name":           {func(f *quorumlock.TLSFiles) error { f.Key = ""; return nil }, "TLS.Key is empty"},
		"another key":       {func(f *quorumlock.TLSFiles) error { return os.WriteFile(f.Key, strange, 0o600) }, "private key does not match public key"},
		"no authority":      {func(f *quorumlock.TLSFiles) error { return os.WriteFile(f.CA, nil, 0o600) }, "it holds no certificate in PEM"},
		"another authority": {func(f *quorumlock.TLSFiles) error { return os.WriteFile(f.CA, other.PEM, 0o600) }, "signed by an authority in TLS.CA"},
		"another host": {func(f *quorumlock.TLSFiles) error {
			testcluster.WriteTLS(t, filepath.Dir(f.CA), testca.Hosts("c"), ca, ca)
			return nil
		}, "the certificate is for c, but replica 2 needs one for b or quorumlock://quorumlock/2"},
		"joins": {nil, "the certificate is for b, but replica 2 needs one for quorumlock://quorumlock/2"},
	} {
		t.Run(name, func(t *testing.T) {
			o := valid()
			o.Dir = filepath.Join(dir, "untouched")
			o.TLS = testcluster.WriteTLS(t, t.TempDir(), testca.Hosts("b"), ca, ca)
			unspoiled, accepted := o, errors.New("the options are accepted")
			probe.SetOpener(&unspoiled, func(replica.Config, []raft.StateMachine, raft.Events) (raft.Host, raft.Identity, error) {
				return nil, raft.Identity{}, accepted
			})
			_, err := quorumlock.Open(unspoiled)
			require.ErrorIs(t, err, accepted)
			if tt.spoil == nil {
				o.Join, o.Members = true, nil
			} else {
				require.NoError(t, tt.spoil(o.TLS))
			}
			_, err = quorumlock.Open(o)
			require.ErrorIs(t, err, quorumlock.ErrOptions)
			require.ErrorContains(t, err, tt.want)
			_, err = os.Stat(o.Dir)
			require.ErrorIs(t, err, os.ErrNotExist, "nothing is touched")
		})
	}
	// The other faults are told with it.
	o := valid()
	o.TLS, o.Dir = &quorumlock.TLSFiles{}, ""
	_, err = quorumlock.Open(o)
	require.ErrorContains(t, err, "TLS.Cert is empty")
	require.ErrorContains(t, err, "Dir is empty")
}

// Over TLS, replicas come and go if their certificates name them.
func TestTLSMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		named := testcluster.TLSByID(t, testcluster.NewCA(t, "ca"))
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, named).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		addr := c.Schedule().Address
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 6, addr))
		c.StartReplicas(6)
		c.Replica(6).Remove(ctx, 1)
		testenv.Eventually(t, "it ends", func() bool { return probe.Err(c.Replica(1).Node) != nil })
		require.ErrorIs(t, probe.Err(c.Replica(1).Node), quorumlock.ErrRemoved)
		c.StopReplicas(1)
		c.Replica(6).AwaitMember(6, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
		simtest.GoesOn(t, c.ByID())
	})
}
