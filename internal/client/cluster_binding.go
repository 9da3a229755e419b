package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// assumedAddressCount is the number of addresses to assume if the client's dialer does not report it.
	assumedAddressCount = 8
	// minAttemptWindow is the minimum number of connection attempts to remember, because one address may lead to any of
	// several replicas.
	minAttemptWindow = 8
)

var errForeign = errors.New("replica belongs to another cluster")

// A clusterTracker keeps a client bound to its own cluster, and detects from the results of recent connection attempts
// that another cluster has replaced it. Only the goroutine that connects and reads the client's links (connections to a
// replica) modifies it.
type clusterTracker struct {
	dialer    link.Route
	persist   func([]byte) error  // saves the cluster's name and ID for a later process that resumes this client; may be nil
	persisted protocol.ClusterRef // the cluster that was last persisted
	binding   atomic.Pointer[clusterBinding]

	// renewedOrJoinedAt is the time of the last lease renewal that startAttempt saw, or of joining the cluster. Like all
	// times in this file, it is a reading of Manager.LeaseClock, a monotonic clock.
	renewedOrJoinedAt time.Duration
	attempts          []attemptResult // results of the most recent attempts since renewedOrJoinedAt
	warned            bool            // whether a foreign cluster was logged since the last successful handshake
}

// A clusterBinding is a client's membership in one cluster. It is immutable once published.
type clusterBinding struct {
	cluster    protocol.ClusterRef // zero before the first welcome (handshake reply), unless configured or persisted
	secret     []byte
	generation int             // number of earlier bindings
	ctx        context.Context // canceled when the client switches to another cluster
	cancel     context.CancelFunc
}

// An attemptResult is the outcome of one connection attempt.
type attemptResult struct {
	own     bool                // the client's own cluster responded
	foreign protocol.ClusterRef // the foreign cluster that responded, if any
}

func newClusterTracker(route link.Route, secret []byte) *clusterTracker {
	t := &clusterTracker{dialer: route}
	cluster := protocol.ClusterRef{Name: route.Cluster}
	if id := route.Identity; id != nil {
		t.persist = id.Remember
		var stored protocol.ClusterRef
		if json.Unmarshal(id.Cluster, &stored) == nil && (route.Cluster == "" || stored.Name == route.Cluster) {
			cluster, t.persisted = stored, stored
		}
	}
	t.bind(cluster, secret)
	return t
}

// bind replaces the current binding with one to cluster, and clears the attempt results.
func (t *clusterTracker) bind(cluster protocol.ClusterRef, secret []byte) {
	b := &clusterBinding{cluster: cluster, secret: secret}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	if prev := t.binding.Load(); prev != nil {
		b.generation = prev.generation + 1
		prev.cancel()
	}
	t.binding.Store(b)
	t.attempts = nil
}

// attemptWindow returns the number of attempt results to keep, which is enough to try each address twice.
func (t *clusterTracker) attemptWindow() int {
	addresses := assumedAddressCount
	if t.dialer.Addresses != nil {
		addresses = t.dialer.Addresses()
	}
	return max(2*addresses, minAttemptWindow)
}

// startAttempt records the start of a handshake, and returns the cluster to name in its hello, or nil for any.
// lastRenewal is when the cluster last renewed the client.
func (t *clusterTracker) startAttempt(lastRenewal time.Duration) *protocol.ClusterRef {
	if lastRenewal > t.renewedOrJoinedAt {
		t.renewedOrJoinedAt, t.attempts = lastRenewal, nil
	}
	t.attempts = append(t.attempts, attemptResult{})
	t.attempts = t.attempts[max(len(t.attempts)-t.attemptWindow(), 0):]
	if b := t.binding.Load(); b.cluster.Name != "" {
		return &b.cluster
	}
	return nil
}

// recordFailure records the cluster of an instance that the latest attempt has reached and that hosts no replica.
func (t *clusterTracker) recordFailure(err error) {
	if e := new(link.NoReplicaError); errors.As(err, &e) {
		cluster := protocol.ClusterRef{Name: e.Cluster, ID: e.ClusterID}
		t.recordAttempt(cluster, t.binding.Load().cluster == cluster)
	}
}

// clusterOf returns the cluster that sent a welcome.
func clusterOf(w *protocol.Welcome) protocol.ClusterRef {
	return protocol.ClusterRef{Name: w.Cluster, ID: w.ClusterID}
}

// matches reports whether a welcome fits what is known of the client's cluster: its name, and its ID if it has one.
func (t *clusterTracker) matches(w *protocol.Welcome) bool {
	own := t.binding.Load().cluster
	return !w.Foreign && (own.Name == "" || w.Cluster == own.Name) && (own.ID == "" || w.ClusterID == own.ID)
}

// recordAttempt records the cluster that an attempt has reached, and whether it is the client's. A late answer counts for
// the latest attempt, and never hides an answer of the client's own cluster.
func (t *clusterTracker) recordAttempt(cluster protocol.ClusterRef, isOwnCluster bool) {
	if len(t.attempts) == 0 {
		return
	}
	result := &t.attempts[len(t.attempts)-1]
	if isOwnCluster {
		*result = attemptResult{own: true}
	} else if !result.own {
		result.foreign = cluster
	}
}

// replacedBy reports whether the attempt results show that the cluster that sent w has replaced the client's cluster.
func (t *clusterTracker) replacedBy(w *protocol.Welcome) bool {
	// WouldAccept means that the replica would accept this client if the client belonged to the replica's cluster. A
	// replica that would reject the client even then is no evidence of a working replacement.
	rejectsRegardless := !w.WouldAccept && w.RejectReason != ""
	requiredName := t.dialer.Cluster
	if rejectsRegardless || len(t.attempts) < t.attemptWindow() || requiredName != "" && w.Cluster != requiredName {
		return false
	}
	// That cluster must also have responded in the older half of the window, so that every address was tried since.
	// Otherwise it may merely have been the first to respond when this host's network recovered.
	candidate := clusterOf(w) // with its ID, since most clusters have the default name
	if !slices.Contains(t.attempts[:len(t.attempts)/2], attemptResult{foreign: candidate}) {
		return false
	}
	// A cluster that was restored from a backup of the client's cluster replaces it, even if a minority of the old
	// replicas still responds.
	if w.ParentClusterID != "" && w.ParentClusterID == t.binding.Load().cluster.ID {
		return true
	}
	responses := 0
	for _, result := range t.attempts {
		if result.own {
			return false
		}
		if result.foreign == candidate {
			responses++
		}
	}
	return 2*responses > len(t.attempts) // require a majority of the attempts, since a stray address may lead to any cluster
}

// BoundCluster returns the cluster that the client belongs to.
func (c *Client) BoundCluster() protocol.ClusterRef { return c.cluster.binding.Load().cluster }

// lastRenewal returns the send time of the last renewal that the cluster acknowledged.
func (c *Client) lastRenewal() (last time.Duration) {
	for _, g := range c.Manager.Groups() {
		last = max(last, g.Lease().Renewed)
	}
	return last
}

// hasLease reports whether the local lease of the client or of any of its sessions is still valid. A local lease is the
// time after a renewal for which locks may be used. sessions.Trust computes it as 0.7 times the TTL.
func (c *Client) hasLease() bool {
	return c.Manager.HasValidLease() || c.Manager.LeaseClock() < c.cluster.renewedOrJoinedAt+sessions.Trust(c.hello.TTL)
}

// checkReplacedByAttempts returns an error unless the client's leases have ended and its attempts show that the cluster
// that sent w has replaced its own.
func (c *Client) checkReplacedByAttempts(w *protocol.Welcome) error {
	if c.hasLease() || !c.cluster.replacedBy(w) {
		return c.skipForeign(w)
	}
	return nil
}

// isOwnCluster is like clusterTracker.matches, with the further checks that are possible once the client has been
// connected.
func (c *Client) isOwnCluster(w *protocol.Welcome) bool {
	m := c.Manager
	switch {
	case !c.cluster.matches(w), w.Groups != len(m.Groups()):
		return false
	case c.cluster.binding.Load().cluster.ID != "": // the matching cluster ID is proof enough
		return true
	case c.sessionsLost, w.RejectReason != "":
		// The check below compares the client's number, which the cluster assigns, with the number in the welcome. A
		// client that lost its sessions has no valid number, and a rejection carries none.
		return true
	}
	// Without an ID, another cluster accepts a resumable client that it has once known, so check the client number that
	// it assigned. The client's own cluster keeps the current number while the client's local lease is valid. After
	// that it may assign a new one, which is always higher.
	l, self := m.Groups()[0].Lease(), m.ID()
	leaseValid := l.Acked && m.LeaseClock() < l.Renewed+sessions.Trust(c.hello.TTL)
	assignedNumber, currentNumber := w.Client.Replica, self.Replica // a client's ID has its number in place of a replica ID
	return w.Client == self || assignedNumber > currentNumber && !leaseValid
}

// skipForeign returns the error for a welcome from another cluster. It logs at most one warning per reconnect.
func (c *Client) skipForeign(w *protocol.Welcome) error {
	own, other := c.cluster.binding.Load().cluster, clusterOf(w)
	// A replica that has just joined learns the ID from the log. It rejects all clients until then, and says why.
	if mayBeOwn := other.Name == own.Name && other.ID == ""; mayBeOwn && w.RejectReason != "" && !w.WouldAccept {
		return fmt.Errorf("replica %d does not know the ID of its cluster yet: %s", w.Replica, w.RejectReason)
	}
	err := fmt.Errorf("%w, %s, and this client belongs to %s", errForeign, other, own)
	if other == own {
		err = fmt.Errorf("%w that is also named %s, or does not know this client", errForeign, own)
	}
	if !c.cluster.warned {
		c.cluster.warned = true
		c.log.Warn("an address leads to another cluster: it is skipped", "replica", w.Replica, "err", err)
	}
	return err
}

// rebindToNewCluster binds the client to the cluster that sent w, which has replaced its own. The next hello asks for
// that cluster.
func (c *Client) rebindToNewCluster(w *protocol.Welcome) {
	other := clusterOf(w)
	if !c.isInstance {
		c.log.Warn("this client's cluster was replaced: switching to the new cluster", "err", fmt.Errorf("%w: %s", errForeign, other))
	}
	// Ask for a new client number, higher than any that this client has had.
	c.hello.MaxPreviousNumber, c.hello.Client = max(c.hello.MaxPreviousNumber, c.hello.Client), 0
	if !c.Resumable() {
		c.hello.Secret = newSecret()
	}
	c.cluster.bind(other, c.hello.Secret)
}

// rebindAndExpireSessions moves a running client to the cluster that sent w. It returns the error with which the
// current handshake fails.
func (c *Client) rebindAndExpireSessions(w *protocol.Welcome) error {
	m := c.Manager
	if w.Groups != len(m.Groups()) { // lock names would map to the wrong groups
		m.Fail(fmt.Errorf("%w: the new cluster has %d Raft groups, but the previous one had %d: reopen the client", errs.ErrGroups, w.Groups, len(m.Groups())))
		return errs.ErrGroups
	}
	c.rebindToNewCluster(w)
	c.sessionsLost, c.cluster.renewedOrJoinedAt = true, m.LeaseClock()
	m.LimitTTL(w.MaxTTL)
	c.onClusterChange()
	m.ExpireAll()
	return errClusterChanged
}

// accept records that the client's own cluster has accepted the handshake.
func (c *Client) accept(w *protocol.Welcome) {
	c.cluster.warned = false
	c.claimsFrom.Store(max(c.claimsFrom.Load(), w.ClaimsFrom))
	c.recordCluster(clusterOf(w))
}

// recordCluster records the cluster that has accepted the client, or that has been assigned an ID since, and persists
// it for a resumable client.
func (c *Client) recordCluster(cluster protocol.ClusterRef) {
	t := c.cluster
	b := *t.binding.Load()
	if b.cluster.ID == "" {
		b.cluster = cluster
		t.binding.Store(&b)
	}
	if t.persist == nil || b.cluster == t.persisted {
		return
	}
	t.persisted = b.cluster
	text, _ := json.Marshal(b.cluster) // cannot fail for this type
	if err := t.persist(text); err != nil {
		c.log.Warn("cannot save which cluster this client belongs to: the next process will accept any cluster", "err", err)
	}
}

// addressCount returns the number of addresses that the client can dial, or 1 if its dialer does not report it.
func (c *Client) addressCount() int {
	if count := c.cluster.dialer.Addresses; count != nil {
		return count()
	}
	return 1
}
