package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A SlotClient is a process's client of one slot of the fast tier. A slot is a partition of the fast names, whose lock
// table one replica, its owner, keeps in memory. Both replicas and Clients have a SlotClient for each slot that they use.
type SlotClient struct {
	*Conn
	Manager *session.SlotManager

	dial     link.Dial
	table    string      // the name of the slot's table, which changes when the table is lost
	dormancy atomic.Bool // the current owner tolerates a pause in renewals
}

// OpenSlot returns a running client of a slot, for the process whose session manager in the strict tier is parent. host is
// session.SlotConfig.Host.
func OpenSlot(parent *session.Manager, slot int, dial link.Dial, host func() (sessions.ID, bool)) (*SlotClient, error) {
	cfg := parent.Config
	cfg.Log = parent.Log.With("slot", slot)
	c := &SlotClient{dial: dial}
	c.Conn = newConn(cfg, c)
	c.hello.Dormancy, c.log = true, slog.New(slog.DiscardHandler) // see logLevel
	l, e, err := c.open(parent.Ctx, cfg, nil, handshake{
		dial: dial, verify: c.verifyFirst, schedule: firstConnect{cfg.ElectionTimeout, 0, c.scheduling},
	})
	if err != nil {
		return nil, err
	}
	c.Manager = session.NewSlot(e, parent, session.SlotConfig{Slot: slot, ProcessTTL: c.hello.TTL, Host: host}, c)
	c.attach(c.Manager.RemoteManager, c.Manager, &l.welcome)
	c.start(c.prepare(l))
	return c, nil
}

func (c *SlotClient) reconnect() (established, error) {
	l, err := c.connect(c.Manager.Ctx, handshake{
		dial:   func(ctx context.Context) (link.Stream, error) { return c.redial(ctx, c.dial) },
		verify: c.verifyNext, schedule: failover{c.Conn, c.slack}, outage: c.Manager.Outage(),
	})
	if err != nil {
		return l, err
	}
	return c.prepare(l), nil
}

// checkOwner checks a welcome, and returns the name of the owner's table.
func (c *SlotClient) checkOwner(stream link.Stream, w *protocol.Welcome) (table string, err error) {
	table = w.Cluster
	if l, ok := stream.(*slotLink); ok {
		if table = l.table(table); w.RejectReason == "" {
			l.ways.welcomed(l, w.Replica)
		}
	}
	if err = c.checkWelcome(w); err == nil && w.Groups != 1 {
		err = fmt.Errorf("%w: a slot with %d groups, must be 1", protocol.ErrMalformed, w.Groups)
	}
	return table, err
}

func (c *SlotClient) verifyFirst(stream link.Stream, w *protocol.Welcome) (err error) {
	c.table, err = c.checkOwner(stream, w)
	return err
}

// verifyNext starts over with a new secret if the slot has lost its table. A client number in the new table says nothing
// about the one that the client had.
func (c *SlotClient) verifyNext(stream link.Stream, w *protocol.Welcome) error {
	table, err := c.checkOwner(stream, w)
	if err != nil {
		return err
	}
	if table != c.table {
		c.table, c.moved, c.hello.Client, c.hello.Secret = table, true, 0, newSecret()
		return errMoved
	}
	return c.checkNotBehind(w)
}

// prepare makes sure that sending over a new link never blocks.
func (c *SlotClient) prepare(l established) established {
	c.dormancy.Store(l.welcome.Dormancy)
	if outboxOf(l.stream) == nil && carried(l.stream) == nil && !link.IsDirect(l.stream) { // to an owner of an older version
		l.stream = newOutbox(l.stream)
	}
	return l
}

// serve handles frames in the goroutine that delivers them where it can, which saves a goroutine switch.
func (c *SlotClient) serve(stream link.Stream, done <-chan struct{}) error {
	l, _ := stream.(*slotLink)
	inline := func(frame []byte) bool { return (l == nil || l.of.left.Err() == nil) && c.handleFrame(frame) == nil }
	if s := carried(stream); s != nil {
		s.SetInlineHandler(inline)
	}
	link.Direct(stream, inline, c)
	c.Manager.Goroutines.Go(func() { c.watch(stream, done) })
	return receiveLoop(stream, c.handleFrame)
}

// watch is like Client.watch, but exits while the client is dormant: idle, and not renewing.
func (c *SlotClient) watch(stream link.Stream, done <-chan struct{}) {
	m := c.Manager
	for wait := time.Duration(0); m.Sleep(wait, done) && !proc.IsClosed(done); {
		if m.ParkWatch(func() { c.watch(stream, done) }, done) {
			return
		}
		l := m.Groups()[0].Lease()
		if wait = min(m.ElectionTimeout, c.ackTimeLeft(l, max(l.Renewed, m.WokeAt()), 0)+c.slack(acknowledgeWaits)); wait <= 0 {
			m.Log.Debug("no renewal succeeds over this link: trying another replica")
			if l, ok := stream.(*slotLink); ok {
				l.ways.timedOut(l)
			}
			stream.Close()
			return
		}
	}
}

// slack is Conn.starvationSlack, or more while the cluster is overloaded and the client knows of no hold and no place in a
// queue. No other link would be faster then, and thousands of handshakes would keep the overload going.
//
// The client then waits four round trips in all. Its usual two election timeouts cover short ones, and waiting longer would
// only cost it the grants that it has not seen yet. Long round trips are capped, since they may have spanned an outage.
func (c *SlotClient) slack(waits int) time.Duration {
	const trips, usualElections, maxElections = 4, 2, 4
	m := c.Manager
	if more := trips*m.CongestedRoundTrip() - usualElections*m.ElectionTimeout; more > 0 && !m.HasStake() {
		return c.scheduling.Slack(waits) + min(more, maxElections*m.ElectionTimeout)
	}
	return c.starvationSlack(waits)
}

// linkEnded retires a dormant client, unless the link was closed for a better route. Thousands of them would reconnect for
// nothing until the slot has an owner again. The next call opens another client.
func (c *SlotClient) linkEnded(stream link.Stream) (reconnect bool) {
	l, _ := stream.(*slotLink)
	if (l == nil || !l.moving.Load()) && c.Manager.Dormant() && c.Retire() {
		return false
	}
	c.Manager.Wake()
	return true
}

// beforeQuery ends dormancy, since only renewals show that the link still works.
func (c *SlotClient) beforeQuery() { c.Manager.Wake() }

// logLevel is always debug: links to slots are many, and the end of one matters only if a session is lost.
func (c *SlotClient) logLevel(slog.Level) slog.Level { return slog.LevelDebug }

// Propose implements session.Backend. It need not wait for the outbox, since one batch is in flight at most.
func (c *SlotClient) Propose(_ context.Context, group int, entry []byte) {
	if stream := c.Current(); stream != nil {
		sendOver(stream, protocol.GroupFrame(protocol.FrameEntry, group, entry))
	}
}

// Push implements session.Link. An owner in this process gets the entry without encoding.
func (c *SlotClient) Push(group int, e wire.Entry) {
	if owner, ok := link.Near(c.Current()).(protocol.InProcessServer); ok {
		owner.ApplyEntry(group, e)
		return
	}
	c.Conn.Push(group, e)
}

// ApplyNotices implements protocol.InProcessClient.
func (c *SlotClient) ApplyNotices(notices []wire.Notice) { c.Manager.ApplyNotices(0, notices) }

// Accepts implements session.Backend. A replica also uses its SlotClient to release locks by force.
func (c *SlotClient) Accepts(self sessions.ID, cmd wire.Command) bool {
	return protocol.ClientMayPropose(self.Replica, &cmd) || cmd.Op == wire.Revoke || cmd.Op == wire.Evict
}

// AllowsDormancy implements session.SlotLink.
func (c *SlotClient) AllowsDormancy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.dormancy.Load() && c.Current() != nil && len(c.questions) == 0
}

// Release implements session.Backend.
func (c *SlotClient) Release() error { return nil }

// LastAsked returns a number that grows with each lock request and each query.
func (c *SlotClient) LastAsked() uint64 {
	requests := c.Manager.LastClaim()
	c.mu.Lock()
	defer c.mu.Unlock()
	return requests + c.asked
}

// Retire makes the client refuse further use, unless it has a lock request or a query. It reports whether it did.
func (c *SlotClient) Retire() bool {
	return c.Manager.Retire(func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.questions) > 0
	})
}

// Shutdown closes the sessions, and then the client.
func (c *SlotClient) Shutdown(ctx context.Context) error {
	_, err := c.closeSessions(ctx, nil)
	return errors.Join(err, c.Manager.Close())
}
