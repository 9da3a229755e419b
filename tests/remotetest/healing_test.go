package remotetest

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/app"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/remote"
	v1 "github.com/quorumlock/quorumlock/remote/quorumlockv1"
	"github.com/quorumlock/quorumlock/remote/quorumlockv1/quorumlockv1connect"
)

// A pod has a URL that outlives the nodes that it serves.
type pod struct {
	url     string
	locks   quorumlockv1connect.LockServiceClient
	handler atomic.Pointer[http.Handler]
	probe   http.Handler
}

func newPod(t *testing.T, n *quorumlock.Node) *pod {
	p := new(pod)
	p.serve(n)
	server := serveStreams(t, p, 0)
	p.url, p.locks = server.URL, quorumlockv1connect.NewLockServiceClient(server.Client(), server.URL)
	return p
}

func (p *pod) serve(n *quorumlock.Node) {
	p.handler.Store(new(remote.NewHandler(n, remote.HandlerOptions{})))
	p.probe = app.Ready(n)
}

func (p *pod) ServeHTTP(w http.ResponseWriter, r *http.Request) { (*p.handler.Load()).ServeHTTP(w, r) }

func (p *pod) ready() bool {
	w := httptest.NewRecorder()
	p.probe.ServeHTTP(w, testenv.Local(httptest.NewRequest(http.MethodGet, "/", nil)))
	return w.Code == http.StatusOK
}

// tenants are a Go client and a session of the lock service. Each holds a lock and has claimed a tick.
type tenants struct {
	t       *testing.T
	client  *quorumlock.Node
	hold    *quorumlock.Hold
	session string
	granted uint64        // the token of the session's lock
	last    fencing.Token // of a lock that is taken again and again
}

func newTenants(t *testing.T, pods []*pod) *tenants {
	var all service
	for _, p := range pods {
		all.urls = append(all.urls, p.url)
	}
	u, ctx := &tenants{t: t, client: all.connect(t, "worker", nil)}, soon(t)
	var err error
	u.hold, err = u.client.Acquire(ctx, "client")
	require.NoError(t, err)
	claimed, err := u.client.ClaimTick(ctx, "job", 7)
	require.True(t, claimed, err)
	var session *v1.OpenSessionResponse
	testenv.Eventually(t, "a session", func() bool {
		session, err = pods[0].locks.OpenSession(ctx, &v1.OpenSessionRequest{TtlMs: longMs, Numbered: true})
		return u.answered(err)
	})
	u.session = session.SessionId
	u.granted = u.acquire(pods[0])
	return u
}

// answered allows no failure but one that tells the caller to try again.
func (u *tenants) answered(err error) bool {
	u.t.Helper()
	if err != nil {
		require.Equal(u.t, connect.CodeUnavailable, connect.CodeOf(err), "%v", err)
	}
	return err == nil
}

func (u *tenants) keepAlive(p *pod) bool {
	u.t.Helper()
	renewal, err := p.locks.KeepAlive(soon(u.t), &v1.KeepAliveRequest{SessionId: u.session})
	require.Empty(u.t, renewal.GetLost())
	return u.answered(err)
}

// acquire returns the token of the session's only claim.
func (u *tenants) acquire(p *pod) uint64 {
	var grant *v1.AcquireResponse
	testenv.Eventually(u.t, "an answer to Acquire", func() bool {
		var err error
		grant, err = p.locks.Acquire(soon(u.t), &v1.AcquireRequest{SessionId: u.session, Name: "hosted", Number: 1})
		return u.answered(err)
	})
	require.True(u.t, grant.Granted)
	return grant.Token
}

func (u *tenants) requireTokenGrows(n *quorumlock.Node) {
	require.NoError(u.t, n.Do(soon(u.t), "counter", func(_ context.Context, token fencing.Token) error {
		require.Greater(u.t, token, u.last)
		u.last = token
		return nil
	}))
}

// requireIntact asks the client, and a replica through its pod.
func (u *tenants) requireIntact(p *pod, replica *quorumlock.Node) {
	t, ctx := u.t, soon(u.t)
	require.NoError(t, u.hold.Validate(ctx))
	require.Equal(t, u.granted, u.acquire(p))
	for _, n := range []*quorumlock.Node{u.client, replica} {
		claimed, err := n.ClaimTick(ctx, "job", 7)
		require.NoError(t, err)
		require.False(t, claimed)
		u.requireTokenGrows(n)
	}
	for name, token := range map[string]uint64{"client": uint64(u.hold.Token()), "hosted": u.granted} {
		info, err := replica.Describe(ctx, name)
		require.NoError(t, err)
		require.Len(t, info.Holders, 1, name)
		require.EqualValues(t, token, info.Holders[0].Token, name)
	}
}

// openPeers starts five replicas. They run in real time, since package remote dials real sockets.
func openPeers(t *testing.T, groups int) *testcluster.Cluster {
	c := testcluster.NewOn(t, testcluster.Loopback, testcluster.Peers(5), func(o *quorumlock.Options) {
		o.Groups, o.ElectionTimeout, o.SessionTTL = groups, 300*time.Millisecond, testcluster.SessionTTL
	})
	c.Start(c.Nodes...)
	awaitHealed(t, c)
	return c
}

// awaitHealed waits until the replicas are ready, and are the only members and voters of every group. It returns their IDs.
func awaitHealed(t *testing.T, c *testcluster.Cluster) (ids []uint64) {
	for _, n := range c.Nodes {
		testcluster.AwaitReady(t, n.Node)
		ids = append(ids, n.Status().ReplicaID)
	}
	slices.Sort(ids)
	for group := range c.Nodes[0].Status().Groups {
		testenv.Eventually(t, fmt.Sprintf("group %d has the voters %v alone", group, ids), func() bool {
			m, err := probe.Engine(c.Nodes[0].Node, group).Membership(t.Context())
			return err == nil && slices.Equal(m.IDs(), ids) && slices.Equal(m.Voters(), ids)
		})
	}
	for _, n := range c.Nodes {
		testenv.Eventually(t, "all know the voters", func() bool { return slices.Equal(slices.Sorted(maps.Keys(n.Status().Voters)), ids) })
	}
	return ids
}

// A rolling update of pods without persistent disks: it goes on as soon as the readiness probe passes.
func TestRollingUpdateWipesAllDisks(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("heals five replicas, one after the other")
	}
	c := openPeers(t, 2)
	var pods []*pod
	for _, n := range c.Nodes {
		pods = append(pods, newPod(t, n.Node))
	}
	u := newTenants(t, pods)
	for i, p := range pods {
		if i%2 == 1 { // the others crash
			require.NoError(t, c.Nodes[i].Shutdown(soon(t)))
		}
		c.Nodes[i].Wipe()
		p.serve(c.Nodes[i].Start().Node)
		u.requireTokenGrows(u.client)
		testenv.Eventually(t, fmt.Sprint("the probe of pod ", i), func() bool {
			u.keepAlive(p)
			u.keepAlive(pods[(i+1)%len(pods)])
			return p.ready()
		})
		require.NoError(t, u.hold.Err())
	}
	for _, id := range awaitHealed(t, c) {
		require.Greater(t, id, uint64(len(pods)))
	}
	for i, p := range pods {
		testenv.Eventually(t, "a renewal", func() bool { return u.keepAlive(p) })
		u.requireIntact(p, c.Nodes[i].Node)
	}
}

// An empty directory knows no session. A caller that took NOT_FOUND from it would give up locks that it still holds.
func TestReplicaWithoutIDIsUnavailable(t *testing.T) {
	t.Parallel()
	c := openPeers(t, 1)
	pods := []*pod{newPod(t, c.Nodes[0].Node), newPod(t, c.Nodes[1].Node)}
	u, p := newTenants(t, pods), pods[0]
	c.Nodes[0].Wipe()
	c.Nodes[0].Options.Listen = testenv.FreeAddresses(t, 1)[0] // nobody can call it back, so it gets no id
	p.serve(c.Nodes[0].Start().Node)
	require.False(t, u.keepAlive(p))
	_, err := p.locks.Release(soon(t), &v1.ReleaseRequest{SessionId: u.session, Name: "hosted", Number: 1})
	require.False(t, u.answered(err))
	require.False(t, p.ready())
	u.requireIntact(pods[1], c.Nodes[1].Node)
}
