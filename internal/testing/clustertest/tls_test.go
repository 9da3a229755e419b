package clustertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

func newCA(t testing.TB, name string) *testca.Authority {
	t.Helper()
	ca, err := testca.New(name)
	require.NoError(t, err)
	return ca
}

// putTLS has ca sign a certificate for hosts, and writes it into dir beside the
// authorities that are trusted.
func putTLS(t testing.TB, dir string, hosts []string, ca *testca.Authority, trusted ...*testca.Authority) *quorumlock.TLSFiles {
	t.Helper()
	cert, key, err := ca.Sign(testca.Hosts(hosts...))
	require.NoError(t, err)
	var roots []byte
	for _, a := range trusted {
		roots = append(roots, a.PEM...)
	}
	require.NoError(t, testca.Write(dir, cert, key, roots))
	return &quorumlock.TLSFiles{Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key), CA: filepath.Join(dir, testca.CA)}
}

// newTLSCluster has five nodes, each at a host of its own with a certificate for it.
func newTLSCluster(t testing.TB, ca *testca.Authority, change ...func(*quorumlock.Options)) *testcluster.Fixed {
	t.Helper()
	var addrs []string
	for i := range 5 {
		at := fmt.Sprintf("127.0.0.%d", i+1)
		if l, err := net.Listen("tcp", at+":0"); err != nil {
			t.Skipf("needs several loopback addresses: %v", err)
		} else {
			_ = l.Close()
		}
		addrs = append(addrs, testenv.FreeAddressesOn(t, at, 1)...)
	}
	secure := func(o *quorumlock.Options) { o.TLS = putTLS(t, t.TempDir(), []string{hostOf(o.Address)}, ca, ca) }
	return testcluster.OpenAt(t, addrs, append([]func(*quorumlock.Options){simtest.Brisk, secure}, change...)...)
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

// Over TLS, five replicas elect, lock, lose their leader, and bring up one that
// missed so much that it gets a snapshot.
func TestTLSCluster(t *testing.T) {
	c := newTLSCluster(t, newCA(t, "ca"), testcluster.SnapshotEvery(100))
	simtest.GoesOn(t, c.Nodes)
	behind := c.Followers()[0]
	c.CloseNodes(behind)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	leader := c.Node(c.Leader())
	for i := range 150 { // two entries each
		hold, err := leader.Acquire(ctx, fmt.Sprint(i))
		require.NoError(t, err)
		require.NoError(t, hold.Release(ctx))
	}
	for _, id := range c.IDs() { // with the second snapshot, what came before the first one is gone for sure
		testenv.Eventually(t, "it has made two snapshots", func() bool { return c.Node(id).Status().Groups[0].Snapshot > 200 })
	}
	o, restored := c.Options[behind], make(chan struct{}, 10)
	probe.SetOpener(&o, func(cfg replica.Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
		m[0] = restoring{m[0], restored}
		return replica.Open(cfg, m, ev)
	})
	var err error
	c.Nodes[behind], err = quorumlock.Open(o)
	require.NoError(t, err)
	require.NoError(t, c.Nodes[behind].Ready(ctx))
	require.NotEmpty(t, restored, "no snapshot travelled")
	c.CloseNodes(c.Leader())
	simtest.GoesOn(t, c.Nodes)
	simtest.Settled(t, c.Nodes)
	for id, n := range c.Nodes {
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
	ca, other := newCA(t, "ca"), newCA(t, "other ca")
	logs := make(map[uint64]*testenv.Lines)
	c := newTLSCluster(t, ca, func(o *quorumlock.Options) {
		logs[o.ReplicaID] = &testenv.Lines{}
		o.Logger = logs[o.ReplicaID].Logger()
	})
	out := c.Followers()[0]
	right := c.Options[out]
	for _, tt := range []struct {
		name                  string
		tls                   *quorumlock.TLSFiles
		othersSay, statusSays string
	}{
		{"of another authority", putTLS(t, t.TempDir(), []string{hostOf(right.Address)}, other, other),
			"does not accept this replica's certificate", "unknown authority"},
		{"of another authority, but it trusts ours", putTLS(t, t.TempDir(), []string{hostOf(right.Address)}, other, other, ca),
			"unknown authority", "does not accept this replica's certificate"},
		{"without TLS", nil, "does not use TLS, and this replica does", "this replica uses TLS, and the other one does not"},
	} {
		c.CloseNodes(out)
		o := right
		o.TLS = tt.tls
		kept, err := quorumlock.Open(o)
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
				return logs[id].Has("level=WARN", "remote=127.0.0.1", tt.othersSay)
			})
		}
		simtest.GoesOn(t, c.Nodes)
		require.NoError(t, kept.Status().Err, tt.name)
		require.Zero(t, kept.Status().Groups[0].Leader, tt.name)
		require.NoError(t, kept.Close())
		c.OpenNodes(out)
		simtest.GoesOn(t, c.Nodes)
	}
}

// A certificate of the right authority that is another replica's does not make its
// owner another one, although that is not there.
func TestTLSImpostor(t *testing.T) {
	testenv.SkipSlow(t)
	ca := newCA(t, "ca")
	logs := make(map[uint64]*testenv.Lines)
	c := newTLSCluster(t, ca, func(o *quorumlock.Options) {
		logs[o.ReplicaID] = &testenv.Lines{}
		o.Logger = logs[o.ReplicaID].Logger()
	})
	others := c.Followers()
	victim, thief := others[0], others[1] // whose certificate was stolen
	c.CloseNodes(victim)
	stolen := c.Options[thief]

	impostor := c.Options[victim]
	impostor.Members = maps.Clone(impostor.Members)
	impostor.Address = testenv.FreeAddressesOn(t, hostOf(stolen.Address), 1)[0]
	impostor.Members[victim] = impostor.Address // the others were told otherwise
	impostor.TLS, impostor.Dir = stolen.TLS, t.TempDir()
	node, err := quorumlock.Open(impostor)
	require.NoError(t, err)
	needs := fmt.Sprintf("replica %d needs one for %s", victim, hostOf(c.Options[victim].Address))
	for _, id := range c.IDs() {
		testenv.Eventually(t, "the others say why", func() bool { return logs[id].Has("level=WARN", needs) })
	}
	require.NoError(t, node.Status().Err)
	require.Zero(t, node.Status().Groups[0].Leader)
	require.NoError(t, node.Close())
	simtest.GoesOn(t, c.Nodes)
	// Nothing of it was noted: the real one is not refused for its sake.
	c.OpenNodes(victim)
	simtest.GoesOn(t, c.Nodes)
	require.Equal(t, c.Options[victim].Address, c.Node(c.Leader()).Status().Voters[victim])
}

// A replica that moves keeps the name that the others were told. That it said itself
// where it is now makes nobody with a certificate for that place its like.
func TestTLSMoved(t *testing.T) {
	testenv.SkipSlow(t)
	ca := newCA(t, "ca")
	logs := make(map[uint64]*testenv.Lines)
	c := newTLSCluster(t, ca, func(o *quorumlock.Options) {
		logs[o.ReplicaID] = &testenv.Lines{}
		o.Logger = logs[o.ReplicaID].Logger()
	})
	mover := c.Followers()[0]
	was := c.Options[mover]
	c.CloseNodes(mover)
	moved := was
	moved.Members = maps.Clone(was.Members) // the others keep theirs
	moved.Address = testenv.FreeAddressesOn(t, "127.0.0.6", 1)[0]
	moved.Members[mover] = moved.Address
	moved.TLS = putTLS(t, t.TempDir(), []string{"127.0.0.6", hostOf(was.Address)}, ca, ca)
	c.Options[mover] = moved
	c.OpenNodes(mover)
	simtest.GoesOn(t, c.Nodes)
	for _, id := range c.IDs() {
		if id != mover {
			testenv.Eventually(t, "its new address is known", func() bool { return c.Node(id).Status().Voters[mover] == moved.Address })
		}
	}
	c.CloseNodes(mover)
	squatter := moved
	squatter.TLS, squatter.Dir = putTLS(t, t.TempDir(), []string{"127.0.0.6"}, ca, ca), t.TempDir()
	node, err := quorumlock.Open(squatter)
	require.NoError(t, err)
	needs := fmt.Sprintf("replica %d needs one for %s or", mover, hostOf(was.Address))
	for _, id := range c.IDs() {
		testenv.Eventually(t, "the others say why", func() bool { return logs[id].Has("level=WARN", needs) })
	}
	require.NoError(t, node.Status().Err)
	require.NoError(t, node.Close())
	c.OpenNodes(mover)
	simtest.GoesOn(t, c.Nodes)
}

// The authority is changed while the cluster works, and no session ends.
func TestTLSRotation(t *testing.T) {
	old, young := newCA(t, "old"), newCA(t, "young")
	c := newTLSCluster(t, old)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	restarted := c.Followers()[0]
	var holds []*quorumlock.Hold
	for _, id := range c.IDs() {
		if id == restarted {
			continue
		}
		hold, err := c.Node(id).Acquire(ctx, fmt.Sprint("held by ", id))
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
		for _, o := range c.Options {
			putTLS(t, filepath.Dir(o.TLS.Cert), []string{hostOf(o.Address)}, step.signer, step.trusted...)
		}
		for _, id := range c.IDs() {
			n := c.Node(id)
			want, err := os.ReadFile(c.Options[probe.Self(n).Replica].TLS.Cert)
			require.NoError(t, err)
			testenv.Eventually(t, "the new files are in use", func() bool { return probe.Parts(n).Certificates.UsesCert(want) })
		}
		c.CloseNodes(restarted) // so that connections are made
		c.OpenNodes(restarted)
		simtest.GoesOn(t, c.Nodes)
	}
	for _, hold := range holds {
		require.NoError(t, hold.Validate(ctx), hold.Name())
		require.NoError(t, hold.Release(ctx))
	}
}

func TestTLSIPv6(t *testing.T) {
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("no IPv6 loopback here")
	} else {
		_ = l.Close()
	}
	ca := newCA(t, "ca")
	c := testcluster.OpenAt(t, testenv.FreeAddressesOn(t, "::1", 3), simtest.Brisk, func(o *quorumlock.Options) {
		o.TLS = putTLS(t, t.TempDir(), []string{"::1"}, ca, ca)
	})
	simtest.GoesOn(t, c.Nodes)
}

func TestTLSOptions(t *testing.T) {
	ca, other := newCA(t, "ca"), newCA(t, "other")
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
		"no file":           {func(f *quorumlock.TLSFiles) error { return os.Remove(f.CA) }, "TLS.CA: open "},
		"no name":           {func(f *quorumlock.TLSFiles) error { f.Key = ""; return nil }, "TLS.Key is empty"},
		"another key":       {func(f *quorumlock.TLSFiles) error { return os.WriteFile(f.Key, strange, 0o600) }, "private key does not match public key"},
		"no authority":      {func(f *quorumlock.TLSFiles) error { return os.WriteFile(f.CA, nil, 0o600) }, "it holds no certificate in PEM"},
		"another authority": {func(f *quorumlock.TLSFiles) error { return os.WriteFile(f.CA, other.PEM, 0o600) }, "signed by an authority in TLS.CA"},
		"another host": {func(f *quorumlock.TLSFiles) error {
			putTLS(t, filepath.Dir(f.CA), []string{"c"}, ca, ca)
			return nil
		}, "the certificate is for c, but replica 2 needs one for b or quorumlock://quorumlock/2"},
		"joins": {nil, "the certificate is for b, but replica 2 needs one for quorumlock://quorumlock/2"},
	} {
		t.Run(name, func(t *testing.T) {
			o := valid()
			o.Dir = filepath.Join(dir, "untouched")
			o.TLS = putTLS(t, t.TempDir(), []string{"b"}, ca, ca)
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

// namedBy gives a replica a certificate that names it.
func namedBy(t testing.TB, ca *testca.Authority) func(*quorumlock.Options) {
	return func(o *quorumlock.Options) {
		dir := t.TempDir()
		cert, key, err := ca.Sign(testca.URI(testca.Hosts("any"), fmt.Sprintf("quorumlock://quorumlock/%d", o.ReplicaID)))
		require.NoError(t, err)
		require.NoError(t, testca.Write(dir, cert, key, ca.PEM))
		o.TLS = &quorumlock.TLSFiles{Cert: filepath.Join(dir, testca.Cert), Key: filepath.Join(dir, testca.Key), CA: filepath.Join(dir, testca.CA)}
	}
}

// Over TLS, replicas come and go if their certificates name them.
func TestTLSMembers(t *testing.T) {
	named := namedBy(t, newCA(t, "ca"))
	c := testcluster.Open(t, simtest.Brisk, named)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	addr := c.Joiner(6)
	o := c.Options[6]
	named(&o)
	c.Options[6] = o
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 6, addr))
	c.OpenNodes(6)
	c.Remove(ctx, 6, 1)
	testenv.Eventually(t, "it ends", func() bool { return probe.Err(c.Node(1)) != nil })
	require.ErrorIs(t, probe.Err(c.Node(1)), quorumlock.ErrRemoved)
	c.CloseNodes(1)
	c.AwaitMember(6, 6, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	simtest.GoesOn(t, c.Nodes)
}
