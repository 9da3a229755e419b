package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Client is a process without a replica. It uses the strict tier through a link to one replica, and fails over to
// another. It also provides the routes to the slots of the fast tier.
type Client struct {
	*Conn
	Manager *session.RemoteManager

	first     established // the first link, for Start
	home      *home       // the cluster that the client belongs to
	onMove    func()      // see Start
	release   func()      // unlocks the identity of a resumable client; may be nil
	metered   link.Meter
	departure departure
	detaching atomic.Bool // Detach has sent its request

	carriers    carriers    // the connections that carry links to slots
	carrier     *carrier    // the current link as one of them; nil if its replica cannot multiplex
	multiplexes atomic.Bool // the replica of the last link can
}

// A Config has the options of a Client. The cluster supplies its number and the election timeout.
type Config struct {
	Process    proc.Config
	Quotas     []locktype.Quota
	OnJeopardy func(s *session.Session, until time.Time)
}

// Connect returns a client once a replica has welcomed it. The caller then calls Start.
func Connect(ctx context.Context, cfg Config, route link.Route) (*Client, error) {
	c := new(Client)
	c.Conn = newConn(cfg.Process, c)
	if id := route.Identity; id != nil {
		c.hello.Secret, c.hello.ResumeNonce, c.release = id.Secret, 1+mathrand.Uint64N(sessions.Numbers/2), id.Release
	}
	c.home, c.carriers.u = newHome(route, c.hello.Secret), c
	l, e, err := c.open(ctx, cfg.Process, cfg.Quotas, handshake{
		dial: func(ctx context.Context) (link.Stream, error) {
			c.hello.Cluster = c.home.attempt(0)
			return route.Dial(ctx)
		},
		verify: c.verifyFirst,
		// The cluster's election timeout may be much longer than the assumed one, and so may its round trips.
		schedule: firstConnect{cfg.Process.ElectionTimeout, 3, c.scheduling},
	})
	if err != nil {
		return nil, err
	}
	c.first, c.home.since = c.multiplex(l), e.LeaseClock()
	c.Manager = session.NewRemote(e, session.Config{
		Groups: l.welcome.Groups, Quotas: quota.New(e.Now, cfg.Quotas), OnJeopardy: cfg.OnJeopardy,
		OnReady: func(self sessions.ID) { e.Log.Info("ready", "client", self.Replica, "epoch", self.Epoch) },
	}, c.hello.TTL, c.Resumable(), c)
	c.attach(c.Manager, c.Manager, &l.welcome)
	return c, nil
}

// Start keeps the client linked from now on. A resumable client waits until its previous incarnation can no longer be using
// its locks. onMove is called when the client follows another cluster. After an error the client is closed.
func (c *Client) Start(ctx context.Context, onMove func()) error {
	c.onMove = onMove
	c.start(c.first)
	c.Manager.Goroutines.Go(func() { health.LogAndSample(c.Manager.Env, c) })
	if !c.Resumable() {
		return nil
	}
	if err := c.Manager.TakeOver(ctx, c.first.welcome.PreviousActive); err != nil {
		return errors.Join(err, c.Manager.Close())
	}
	return nil
}

// Resumable reports whether the client keeps its identity for its next incarnation.
func (c *Client) Resumable() bool { return c.hello.ResumeNonce != 0 }

func (c *Client) reconnect() (established, error) {
	l, err := c.connect(c.Manager.Ctx, handshake{
		dial: func(ctx context.Context) (link.Stream, error) {
			c.hello.Cluster = c.home.attempt(c.renewed())
			return c.redial(ctx, c.nextStream)
		},
		verify: c.verifyNext, schedule: failover{c.Conn, c.starvationSlack}, outage: c.Manager.Outage(),
	})
	if err != nil {
		return l, err
	}
	return c.multiplex(l), nil
}

// verifyFirst checks the first welcome.
func (c *Client) verifyFirst(_ link.Stream, w *protocol.Welcome) error {
	if !c.home.observe(w, c.home.matches(w)) {
		if !c.home.succeededBy(w) {
			return c.skipForeign(w)
		}
		c.follow(w)
		return errMoved
	}
	if err := c.checkWelcome(w); err != nil {
		return err
	}
	c.accept(w)
	return nil
}

// verifyNext checks the welcome of a reconnect, when the client may have sessions.
func (c *Client) verifyNext(_ link.Stream, w *protocol.Welcome) error {
	if !c.home.observe(w, c.isHome(w)) {
		if c.trusts() || !c.home.succeededBy(w) {
			return c.skipForeign(w)
		}
		return c.move(w)
	}
	err := c.checkWelcome(w)
	if err == errs.ErrTakenOver {
		if c.detaching.Load() {
			err = errDetached
		}
		c.Manager.Fail(err)
	}
	if err == nil {
		err = c.checkNotBehind(w)
	}
	if err == nil {
		c.accept(w)
	}
	return err
}

// multiplex gives a new link its outbox, and lets it carry links to slots if its replica supports that.
func (c *Client) multiplex(l established) established {
	out, w := newOutbox(c.metered.Stream(l.stream)), &l.welcome
	c.multiplexes.Store(w.Streams)
	c.carriers.noteOwners(w.Owners)
	if c.carrier = nil; w.Streams {
		c.carrier = c.carriers.add(w.Replica, out, 0)
	}
	l.stream = out
	return l
}

func (c *Client) serve(stream link.Stream, done <-chan struct{}) error {
	if c.carrier != nil {
		defer c.carrier.Close()
	}
	defer c.departure.wanted.Store(false)
	c.Manager.Goroutines.Go(func() { c.watch(stream, done) })
	return receiveLoop(stream, c.handleFrame)
}

// handleFrame adds the frames that only a replica sends to Conn.handleFrame.
func (c *Client) handleFrame(frame []byte) error {
	if len(frame) == 0 {
		return protocol.ErrMalformed
	}
	switch frame[0] {
	case protocol.FrameStreams:
		if c.carrier == nil {
			return protocol.ErrMalformed
		}
		_, err := c.carrier.Deliver(frame)
		return err
	case protocol.FrameLeader:
		l, err := c.handleLeader(frame)
		c.departure.wanted.Store(l.Slow)
		return err
	case protocol.FrameCluster:
		var cluster protocol.ClusterRef
		if err := protocol.ReadJSON(frame, &cluster); err != nil {
			return err
		}
		c.settle(cluster)
		return nil
	}
	return c.Conn.handleFrame(frame)
}

// watch closes a link over which no renewal is acknowledged in time, while enough of the lease is left to try others. The
// replica may be partitioned, or the link may be dropping data.
func (c *Client) watch(stream link.Stream, done <-chan struct{}) {
	m := c.Manager
	for wait := time.Duration(0); m.Sleep(wait, done) && !proc.IsClosed(done) && !c.leaveSlow(stream); {
		wait = m.ElectionTimeout // a session that is opened meanwhile lives for at least five of these
		for _, g := range m.Groups() {
			// A replica of an older version holds even the first renewal back for a full round.
			l, batching := g.Lease(), protocol.RenewalBatchDelay(c.hello.TTL, m.ElectionTimeout)
			wait = min(wait, c.ackTimeLeft(l, l.Renewed, batching)+c.starvationSlack(acknowledgeWaits))
		}
		if wait <= 0 {
			m.Log.Log(m.Ctx, c.logLevel(slog.LevelWarn), "no renewal succeeds over this link: trying another replica")
			stream.Close()
			return
		}
	}
}

func (c *Client) linkEnded(link.Stream) (reconnect bool) { return true }

func (c *Client) beforeQuery() {}

// logLevel lowers the level during an outage, when no link lasts and health.Log says why.
func (c *Client) logLevel(usual slog.Level) slog.Level {
	if c.Manager.Silence() >= c.Manager.LossTimeout() {
		return slog.LevelDebug
	}
	return usual
}

// Propose implements session.Backend. It waits while the link's outbox is full.
func (c *Client) Propose(ctx context.Context, group int, entry []byte) {
	if stream := c.Current(); stream != nil && outboxOf(stream).awaitRoom(ctx) {
		sendOver(stream, protocol.GroupFrame(protocol.FrameEntry, group, entry))
	}
}

// Accepts implements session.Backend.
func (c *Client) Accepts(self sessions.ID, cmd wire.Command) bool {
	return protocol.ClientMayPropose(self.Replica, &cmd)
}

// Release implements session.Backend.
func (c *Client) Release() error {
	if c.release != nil {
		c.release()
	}
	return nil
}

// Shutdown closes the sessions, and then the client. leaveTier is as in session.Manager.CloseSessions.
func (c *Client) Shutdown(ctx context.Context, leaveTier func(context.Context) error) error {
	quorumLost, err := c.closeSessions(ctx, leaveTier)
	if quorumLost {
		c.Manager.WarnQuorumLost()
	}
	return errors.Join(err, c.Manager.Close())
}

// errDetached closes a client that is rejected as taken over after it has asked to detach. Detaching starts an empty
// incarnation, so a replica cannot tell the two apart.
var errDetached = fmt.Errorf("%w", errs.ErrClosed)

// Detach closes a resumable client, and leaves its sessions in the cluster for the next incarnation.
func (c *Client) Detach(ctx context.Context) error {
	err := c.Manager.Detach(ctx)
	if err == nil {
		c.detaching.Store(true)
		err = c.ask(ctx, protocol.Query{Kind: protocol.QueryDetach}, new(any))
	}
	if errors.Is(err, errDetached) || errors.Is(err, errs.ErrTakenOver) { // the response was lost, or the next incarnation has started
		err = nil
	}
	return errors.Join(err, c.Manager.Close())
}
