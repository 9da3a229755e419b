package client

import (
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// An InstanceClient is the Client of an instance, a process with Options.Discover. It exists before there is a cluster,
// and leaves the choice of the cluster to its route, which reaches only the one that the instance follows.
type InstanceClient struct {
	*Client
	firstHandshake handshake
}

// NewInstanceClient returns a client for a cluster with the given number of Raft groups. Its calls wait until it has a
// link. The caller must then call Start.
func NewInstanceClient(cfg Config, groups int, route link.Route, hosted func(protocol.ClusterRef) *HostedReplica) *InstanceClient {
	c := newClient(cfg, route)
	c.retryNow, c.hosted = make(chan struct{}, 1), hosted
	c.isInstance = true
	c.checkReplaced = func(w *protocol.Welcome) error {
		if !w.WouldAccept {
			return errors.New(w.RejectReason)
		}
		return nil
	}
	cfg.maxRemoteLease = cfg.Process.MaxRemoteTTL()
	c.newManager(proc.New(cfg.Process), cfg, groups)
	return &InstanceClient{c, c.firstHandshake(cfg)}
}

// Start connects in the background, and then runs the client like Client.Start. It logs the health that assess returns.
func (c *InstanceClient) Start(onClusterChange func(), assess func(health.Observation) health.Report) {
	m := c.Manager
	c.onClusterChange = onClusterChange
	m.Goroutines.Go(func() { c.logHealth(assess) })
	m.Goroutines.Go(func() {
		l, err := c.connect(m.Ctx, c.firstHandshake)
		if err != nil {
			m.Fail(err)
			return
		}
		m.SetReplicaID(l.welcome.Client.Replica)
		c.useFirstLink(l)
		c.start(c.first)
	})
}

// ExpireSessions ends the sessions of both tiers and fails the pending calls, because the instance has given up its
// cluster.
func (c *InstanceClient) ExpireSessions() {
	c.onClusterChange()
	c.Manager.ExpireAll()
}

// SetOutage records why the instance has no running cluster. An empty reason means that it has one, so a client without
// a link does not wait out its backoff.
func (c *InstanceClient) SetOutage(reason string) {
	if c.Manager.ExplainOutage(reason); reason == "" && !c.Linked() {
		proc.Signal(c.retryNow)
	}
}

// Key returns the key by which the client's present cluster knows it: see sessions.Process.
func (c *InstanceClient) Key() [16]byte {
	return protocol.ClientKey("" /* an instance's link has no name */, c.cluster.binding.Load().secret)
}

// ClaimsFrom returns the planned time before which no run may be claimed, because an earlier cluster may have granted
// that claim. It is zero unless the client has been connected to a cluster of instances.
func (c *Client) ClaimsFrom() time.Time {
	if ms := c.claimsFrom.Load(); ms != 0 {
		return time.UnixMilli(ms)
	}
	return time.Time{}
}
