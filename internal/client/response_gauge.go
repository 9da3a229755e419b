package client

import (
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/session"
)

// A responseGauge measures how long the replica of the main link takes to answer a ping. A ping needs neither the log nor
// another replica. So an election or a dead slot owner does not delay it, and a lack of processor time does.
type responseGauge struct {
	manager *session.Manager

	mu       sync.Mutex    // a leaf lock
	conn     *muxConn      // nil before the first link
	baseline time.Duration // how long the handshake of conn took, less its time in queues
	pingedAt time.Duration // uptime of the gauge's last ping
	slowest  time.Duration // the slowest recent answer, or 0 if none was slow
	slowAt   time.Duration // uptime of the last slow answer
}

// setConn begins to measure a new link. Slow answers on the previous link count until they are old, since an overload affects
// all replicas.
func (g *responseGauge) setConn(conn *muxConn, handshakeTime time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.conn, g.baseline = conn, handshakeTime
}

// isSlowLocked allows twice the time for which a replica may delay an acknowledgment.
func (g *responseGauge) isSlowLocked(waited time.Duration) bool {
	return waited > g.baseline+g.manager.ElectionTimeout/10
}

func (g *responseGauge) record(waited time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isSlowLocked(waited) {
		g.slowest = max(waited, g.recentLocked()/2)
		g.slowAt = g.manager.Uptime()
	}
}

// recent returns how long the recent slow answers took, or 0 if there were none.
func (g *responseGauge) recent() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.recentLocked()
}

func (g *responseGauge) recentLocked() time.Duration {
	if g.manager.Uptime()-g.slowAt > 2*max(g.manager.ElectionTimeout, g.slowest) {
		return 0
	}
	return g.slowest
}

// check reports whether the replica has answered slowly of late, and whether an answer is overdue now. If neither is the case,
// it sends a ping for the next call.
func (g *responseGauge) check() (wasSlow, isOverdue bool) {
	g.mu.Lock()
	conn, wasSlow := g.conn, g.recentLocked() > 0
	g.mu.Unlock()
	if wasSlow || conn == nil || conn.Closed() {
		return wasSlow, false
	}
	waited := conn.AckWait()

	g.mu.Lock()
	isOverdue, now := g.isSlowLocked(waited), g.manager.Uptime()
	isPingDue := waited == 0 && now-g.pingedAt >= g.manager.ElectionTimeout/2
	if isPingDue {
		g.pingedAt = now
	}
	g.mu.Unlock()
	if isPingDue {
		conn.Ping()
	}
	return false, isOverdue
}

// IsReplicaSlow implements session.MainLink. A replica that is silent may be frozen, which must not delay the calls that can
// take another way.
func (c *Client) IsReplicaSlow() bool {
	wasSlow, isOverdue := c.gauge.check()
	if wasSlow || !isOverdue {
		return wasSlow
	}
	hasAnotherWay := c.router.hasOwnConns() || c.hostedReplica(c.cluster.binding.Load()) != nil
	return !hasAnotherWay
}

// answersSlowly reports whether answers do arrive, but late and for lack of processor time. It may send a ping.
func (c *Client) answersSlowly() bool {
	if !c.Manager.Load.LacksCPU() {
		return false
	}
	wasSlow, _ := c.gauge.check()
	return wasSlow || c.Manager.Load.IsOverloaded()
}

// slowRoundTrip returns how long answers of any kind have taken lately, if that is long, and otherwise 0.
func (c *Client) slowRoundTrip() time.Duration {
	return max(c.Manager.Load.SlowRoundTrip(), c.gauge.recent())
}
