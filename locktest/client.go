package locktest

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A Client is a node without a replica, like the node that remote.Connect returns. It has a link (a connection) to one
// replica at a time, and the test can inject faults into that link.
type Client struct {
	*quorumlock.Node

	cluster *Cluster
	route   *lab.Route // the simulated network path to the replicas
	clock   *lab.Clock // measures the client's leases

	mu       sync.Mutex
	replicas []uint64 // those that it dials unless it is cut
	isCut    bool
}

// Client connects a new client. Only the options that also exist in remote.Options apply, and none is required. The
// client is closed with the cluster, or earlier by its Shutdown or Close. If ctx ends before a replica responds, the
// error matches ctx's error.
//
// Instances limit a client's TTL to their shortest grace period, and refuse a longer one with ErrOptions. That is 3 s by
// default, and 10 s as in production if their ElectionTimeout is a second.
func (c *Cluster) Client(ctx context.Context, o quorumlock.Options) (*Client, error) {
	if ctx == nil {
		return nil, errNilContext()
	}
	c.checkBubble()
	client := &Client{cluster: c, route: c.clientLinks.NewRoute(), clock: lab.NewClock()}
	// Inject simulated hardware into the options, through a hook for tests. A client has only a lease clock, given as a
	// function that maps real time to simulated time.
	probe.Install(&o, &lab.Hardware{Clock: client.clock.Now})
	lowerTokens(&o)
	if o.SessionTTL == 0 {
		o.SessionTTL = DefaultSessionTTL
	}
	if o.Owner == "" {
		o.Owner = "client-" + strconv.FormatUint(c.clientCount.Add(1), 10)
	}
	node, err := door.Connect(ctx, o, link.Route{Dial: client.dial})
	if err != nil {
		return nil, err
	}
	client.Node = node
	c.mu.Lock()
	closing := c.closing
	if !closing {
		c.clients = append(c.clients, client)
	}
	c.mu.Unlock()
	if closing {
		return nil, errors.Join(quorumlock.ErrClosed, client.Close())
	}
	return client, nil
}

// dial opens a link. It first follows a change of the instances, as a client does that resolves their name.
func (c *Client) dial(ctx context.Context) (link.Stream, error) {
	c.mu.Lock()
	if replicas := c.cluster.Replicas(); !c.isCut && !slices.Equal(replicas, c.replicas) {
		c.replicas = replicas
		c.route.SetReachable(replicas...)
	}
	c.mu.Unlock()
	return c.route.Dial(ctx)
}

// Cut breaks the client's link. From then on the client can reach only the given replicas, or none if none is given.
func (c *Client) Cut(reachable ...uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCut = true
	c.route.SetReachable(reachable...)
	c.route.Cut()
}

// Swallow black-holes the link: it drops all traffic between the client and its replica, on new links too. Neither side
// gets an error.
func (c *Client) Swallow() { c.route.SetFaults(lab.Faults{Drop: [2]bool{true, true}}) }

// Delay delays all traffic between the client and its replica by d.
func (c *Client) Delay(d time.Duration) { c.route.SetFaults(lab.Faults{Delay: [2]time.Duration{d, d}}) }

// Pause holds back all traffic to and from the client, as if its process were suspended. Its clock keeps running.
// Unlike in a suspended process, its timers keep running too, and so do the test's goroutines that use it.
func (c *Client) Pause() { c.route.SetPaused(true) }

// Heal undoes Cut, Swallow, Delay and Pause. Traffic that Pause held back is delivered.
func (c *Client) Heal() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCut = false
	c.route.SetFaults(lab.Faults{})
	c.route.SetReachable(c.replicas...)
	c.route.SetPaused(false)
}

// MoveClock advances the clock that the client uses for its own leases: see Cluster.MoveClock.
func (c *Client) MoveClock(d time.Duration) { moveClock(c.clock, d) }

// ClockRate sets the rate of the client's lease clock: see Cluster.ClockRate.
func (c *Client) ClockRate(rate float64) { setRate(c.clock, rate) }
