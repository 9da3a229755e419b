package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A SlotClient is a process's client of one slot of the fast tier. A slot is a partition of that tier's lock names,
// whose lock table one replica, its owner, keeps in memory. Every process, with or without a replica, has one
// SlotClient for each slot that it uses. The SlotClient reaches the owner over a link (connection).
type SlotClient struct {
	*Conn
	Manager *session.SlotManager

	dial            link.Dial
	tableName       string      // name of the slot's lock table; changes when the table is lost
	dormancyAllowed atomic.Bool // whether the current owner lets an idle client stop renewing
}

// OpenSlot connects to a slot and returns a running client. parent is the process's session manager in the strict
// (Raft) tier. host returns the ID of the replica in this process, if any; see session.SlotConfig.Host.
func OpenSlot(parent *session.Manager, slot int, dial link.Dial, host func() (sessions.ID, bool)) (*SlotClient, error) {
	cfg := parent.Config
	cfg.Log = parent.Log.With("slot", slot)
	c := &SlotClient{dial: dial}
	c.Conn = newConn(cfg, c)
	// c.log receives only warnings about handshakes. Discard them, since a failed link matters only if a session is
	// lost.
	c.hello.WantsDormancy, c.log = true, slog.New(slog.DiscardHandler)
	l, env, err := c.open(parent.Ctx, cfg, nil /* quotas */, handshake{
		dial: dial, verify: c.verifyFirst, policy: firstConnectPolicy{electionTimeout: cfg.ElectionTimeout, scheduling: c.scheduling},
	})
	if err != nil {
		return nil, err
	}
	c.Manager = session.NewSlot(env, parent, session.SlotConfig{Slot: slot, ProcessTTL: c.hello.TTL, Host: host}, c)
	c.attach(c.Manager.RemoteManager, c.Manager /* overrides some methods of RemoteManager */)
	c.setIncarnation(&l.welcome)
	c.start(c.prepare(l))
	return c, nil
}

// reconnect implements clientHooks. It dials until the slot's current owner accepts the client.
func (c *SlotClient) reconnect() (establishedLink, error) {
	l, err := c.connect(c.Manager.Ctx, handshake{
		dial:   func(ctx context.Context) (link.Stream, error) { return c.redial(ctx, c.dial) },
		verify: c.verifyNext, policy: failoverPolicy{c.Conn, c.slack}, previousLinkOutage: c.Manager.OutageSummary(),
		unreachableText: "the replica that serves this fast name does not answer, and no other has taken over yet",
	})
	if err != nil {
		return l, err
	}
	return c.prepare(l), nil
}

// checkOwner returns the name of the owner's lock table, and an error if its welcome (handshake reply) is unusable.
func (c *SlotClient) checkOwner(stream link.Stream, w *protocol.Welcome) (table string, err error) {
	table = w.Cluster // a slot's lock table presents itself as a cluster of its own
	if l, ok := stream.(*slotLink); ok {
		if table = l.tableName(table); w.RejectReason == "" {
			l.router().onWelcome(l, w.Replica)
		}
	}
	if err = c.checkWelcome(w); err == nil && w.Groups != 1 {
		err = fmt.Errorf("%w: a slot with %d groups, must be 1", protocol.ErrMalformed, w.Groups)
	}
	return table, err
}

func (c *SlotClient) verifyFirst(stream link.Stream, w *protocol.Welcome) (err error) {
	c.tableName, err = c.checkOwner(stream, w)
	return err
}

// verifyNext checks the welcome of a reconnect. If the slot has lost its table, the client starts over as a new client.
// It forgets the client number that the old table assigned, because numbers in the new table are unrelated. It also
// picks a new secret, the random value by which an owner recognizes a returning client.
func (c *SlotClient) verifyNext(stream link.Stream, w *protocol.Welcome) error {
	table, err := c.checkOwner(stream, w)
	if err != nil {
		return err
	}
	if table != c.tableName {
		c.tableName, c.sessionsLost, c.hello.Client, c.hello.Secret = table, true, 0, newSecret()
		return errClusterChanged
	}
	return c.checkKnowsIncarnation(w)
}

// prepare records whether the owner allows dormancy, and wraps the new link in an outbox (a send queue) if its Send
// could block.
func (c *SlotClient) prepare(l establishedLink) establishedLink {
	c.dormancyAllowed.Store(l.welcome.DormancyAllowed)
	// Only a dedicated connection to an owner of an older version, which cannot multiplex, has no send queue yet.
	if outboxOf(l.stream) == nil && muxStreamOf(l.stream) == nil && !link.IsPipe(l.stream) {
		l.stream = newOutbox(l.stream)
	}
	return l
}

// serve implements clientHooks. Where possible it handles frames in the goroutine that delivers them, which saves a
// goroutine switch.
func (c *SlotClient) serve(stream link.Stream, done <-chan struct{}, ended func(error)) {
	consumer := ownerConsumer{client: c, ended: ended}
	consumer.link, _ = stream.(*slotLink)
	if monitor := func() { c.monitorLink(stream, done) }; !c.Manager.ParkLinkMonitor(monitor, done) {
		c.Manager.Goroutines.Go(monitor)
	}
	if s := muxStreamOf(stream); s != nil {
		mux.Consume(s, consumer)
		return
	}
	// If the link is an in-process pipe, this also lets the owner call c.ApplyNotices directly.
	link.SetInlineHandler(stream, consumer.TryHandle, c)
	c.Manager.Goroutines.Go(func() { mux.Consume(stream, consumer) })
}

// An ownerConsumer is the mux.Consumer of the frames that a slot's owner sends.
type ownerConsumer struct {
	client *SlotClient
	link   *slotLink // nil in a replica
	ended  func(error)
}

// TryHandle declines only a frame that fails, so that Handle reports the error.
func (c ownerConsumer) TryHandle(frame []byte) bool { return c.Handle(frame) == nil }

func (c ownerConsumer) Handle(frame []byte) error {
	// The context is canceled if the process has switched to another cluster since the link was opened.
	if c.link != nil && c.link.clusterBinding.ctx.Err() != nil {
		return c.link.clusterBinding.ctx.Err()
	}
	return c.client.handleFrame(frame)
}

func (c ownerConsumer) Ended(err error) { c.ended(err) }

// monitorLink closes the link if its renewals time out. It exits while the client is dormant (idle and not renewing),
// and is restarted when the client wakes.
func (c *SlotClient) monitorLink(stream link.Stream, done <-chan struct{}) {
	m := c.Manager
	timeLeft := func() (left time.Duration, keepMonitoring bool) {
		restartOnWake := func() { c.monitorLink(stream, done) }
		if parked := m.ParkLinkMonitor(restartOnWake, done); parked {
			return 0, false
		}
		lease := m.Groups()[0].Lease()
		return c.ackTimeLeft(lease, max(lease.Renewed, m.WokeAt()), 0 /* batchDelay */) + c.slack(ackWakeups), true
	}
	if c.awaitRenewalTimeout(done, timeLeft) {
		if l, ok := stream.(*slotLink); ok {
			l.router().onTimeout(l)
		}
		stream.Close()
	}
}

// slack returns the extra time to add to the timeout of an operation. wakeups is the number of times that a goroutine
// must be scheduled to complete the operation.
//
// While the fast tier is overloaded, it allows four more round trips. A timeout closes the link and dials a new one, which
// would be no faster and needs three round trips to renew, and thousands of handshakes would prolong the overload.
//
// Congestion of the strict tier alone may be due to a slow disk, so it counts only for a client that knows of no hold or
// queued request, and only beyond the two election timeouts that the base timeout allows. At worst, that client loses a
// lock that the owner has granted but not yet reported to it. The extra time is capped, because a long round trip may
// have spanned an outage.
func (c *SlotClient) slack(wakeups int) time.Duration {
	const roundTrips = 4
	const baseInElectionTimeouts, maxExtraInElectionTimeouts = 2, 4
	m := c.Manager
	extra, starvation := roundTrips*m.CongestedLaneRoundTrip(), c.cpuStarvationSlack(wakeups)
	if ofAnyTier := roundTrips*m.CongestedRoundTrip() - baseInElectionTimeouts*m.ElectionTimeout; ofAnyTier > 0 && !m.HoldsOrWaits() {
		extra, starvation = max(extra, ofAnyTier), c.scheduling.Slack(wakeups)
	}
	return starvation + min(extra, maxExtraInElectionTimeouts*m.ElectionTimeout)
}

// onLinkClosed retires a dormant client instead of reconnecting. This keeps thousands of idle clients from redialing
// until the slot has an owner again. The next use of the slot opens a new client. The exception is a link that this
// process closed on purpose, to reroute it over a more direct connection.
func (c *SlotClient) onLinkClosed(stream link.Stream) (reconnect bool) {
	l, _ := stream.(*slotLink)
	if (l == nil || !l.rerouting.Load()) && c.Manager.Dormant() && c.Retire() {
		return false
	}
	c.Manager.Wake()
	return true
}

// beforeQuery ends dormancy, since only renewals show that the link still works.
func (c *SlotClient) beforeQuery() { c.Manager.Wake() }

// adjustLogLevel always returns debug: there are many links to slots, and a broken one matters only if a session is
// lost.
func (c *SlotClient) adjustLogLevel(slog.Level) slog.Level { return slog.LevelDebug }

// Propose implements session.Backend. It sends an encoded entry, and does not block on a full outbox. The outbox cannot
// grow much, since at most one batch of commands is in flight.
func (c *SlotClient) Propose(_ context.Context, group int, entry []byte) {
	if stream := c.Current(); stream != nil {
		sendOrClose(stream, protocol.GroupFrame(protocol.FrameEntry, group, entry))
	}
}

// Push implements session.Link. Unlike Propose, it takes an unencoded entry, so an owner in this process can apply the
// entry directly.
func (c *SlotClient) Push(group int, e wire.Entry) {
	if owner, ok := link.InProcessPeer(c.Current()).(protocol.InProcessServer); ok {
		owner.SubmitEntry(group, e)
		return
	}
	c.Conn.Push(group, e)
}

// ApplyNotices implements protocol.InProcessClient. It passes notices (the effects of applied entries) to the session
// manager.
func (c *SlotClient) ApplyNotices(notices []wire.Notice) {
	c.Manager.ApplyNotices(0 /* the slot's only group */, notices)
}

// MayPropose implements session.Backend. Besides a client's commands it allows Revoke and Evict, because a replica also
// uses its SlotClient to release locks by force.
func (c *SlotClient) MayPropose(self sessions.ID, cmd wire.Command) bool {
	return protocol.ClientMayPropose(self.Replica, &cmd) || cmd.Op == wire.Revoke || cmd.Op == wire.Evict
}

// AllowsDormancy implements session.SlotLink. It reports whether the owner allows dormancy, the link is up and no query
// is pending.
func (c *SlotClient) AllowsDormancy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dormancyAllowed.Load() && c.Current() != nil && len(c.pending) == 0
}

// FreeResources implements session.Backend. A SlotClient has no resources to free on close.
func (c *SlotClient) FreeResources() error { return nil }

// ActivityCount returns a counter that grows with each lock request and each query.
func (c *SlotClient) ActivityCount() uint64 {
	requests := c.Manager.LastRequestSeq()
	c.mu.Lock()
	defer c.mu.Unlock()
	return requests + c.lastQuery
}

// Retire makes the client refuse further use, unless it has a lock request or a query. It reports whether it did.
func (c *SlotClient) Retire() bool {
	return c.Manager.Retire(func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.pending) > 0
	})
}

// Shutdown closes the sessions, and then the client.
func (c *SlotClient) Shutdown(ctx context.Context) error {
	_, err := c.closeSessions(ctx, nil /* only a strict-tier client needs this hook */)
	return errors.Join(err, c.Manager.Close())
}
